package web

import (
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func className(c conclavev1.Class) string {
	if c == conclavev1.Class_CLASS_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(c.String(), "CLASS_"), "_", "-"))
}

// classNames are by their numbers.
func classNames() (all []string) {
	for c := range conclavev1.Class(len(conclavev1.Class_name)) {
		all = append(all, className(c))
	}
	return all
}

// errNoClass is the cause of a write that failed because the mount requires a class.
var errNoClass = errors.New("the class is missing")

func withClassAdvice(err error) error {
	if !slices.Contains(fault.MissingLabels(err), "class") {
		return err
	}
	return fault.Wrap(errNoClass, fault.Invalid, "%s. Use password for a password, or variables for a set of names and values.", err)
}

func labelFields(m *conclavev1.Metadata) []view.Field {
	return tracked([]view.Field{
		{Name: "owner", Label: "Owner", Value: m.GetOwner()},
		{Name: "environment", Label: "Environment", Value: m.GetEnvironment(), Help: "Policies can depend on the environment."},
		{Control: view.Select, Name: "class", Label: "Class", Value: className(m.GetClass()), Options: classNames(), Placeholder: "None"},
		{Name: "sensitivity", Label: "Sensitivity", Value: m.GetSensitivity()},
		{Name: "description", Label: "Description", Value: m.GetDescription()},
	})
}

// tracked adds the present values as hidden fields, for isEdited. A form that sends only the edited
// fields does not undo another person's change.
func tracked(all []view.Field) []view.Field {
	for _, f := range all {
		all = append(all, view.Field{Control: view.Hidden, Name: "was." + f.Name, Value: f.Value})
	}
	return all
}

func (r *request) isEdited(name string) bool { return r.text(name) != r.text("was."+name) }

// changedLabels returns nil if none of the labelFields was edited.
func (r *request) changedLabels() *conclavev1.Metadata {
	edited := func(name string) *string {
		if !r.isEdited(name) {
			return nil
		}
		return new(r.field(name))
	}
	m := &conclavev1.Metadata{Owner: edited("owner"), Environment: edited("environment"), Sensitivity: edited("sensitivity"), Description: edited("description")}
	if r.isEdited("class") {
		m.Class = new(conclavev1.Class(slices.Index(classNames(), r.field("class"))))
	}
	if proto.Size(m) == 0 {
		return nil
	}
	return m
}

func labelsPage(r *request, s *secret) (*view.Page, error) {
	form := &view.Form{
		Fields: labelFields(s.about.GetMetadata()), Buttons: []view.Submit{{Text: "Save labels"}}, Cancel: s.link("show"),
		Command: r.kvCommand("metadata put", s, " --owner {owner} --env {environment}"),
	}
	r.submit(form, func() error {
		labels := r.changedLabels()
		if labels == nil {
			return fault.New(fault.Invalid, "nothing was saved, because no label has changed")
		}
		_, err := r.kv().WriteMetadata(r.ctx, &conclavev1.WriteMetadataRequest{Mount: s.mount, Path: s.name, Metadata: labels})
		return r.finish(err, s.link("show"), "Saved the labels of %s.", s.path())
	})
	return s.actionPage("Edit labels").Add(view.NewCard("", form)), nil
}
