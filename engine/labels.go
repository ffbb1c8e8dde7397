package engine

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// MaxLabel is the size limit of an owner, environment or sensitivity, in bytes.
const MaxLabel = 256

// Labels classify a credential. Searches, reports, rotation policies and orders select by them.
type Labels struct {
	Class                           conclavev1.Class
	Owner, Environment, Sensitivity string
}

// LabelNames are the names of the labels, in the order of Labels.Values.
var LabelNames = [...]string{"class", "owner", "environment", "sensitivity"}

// Labels returns the labels of an indexed record.
func (x *Index) Labels() Labels {
	return Labels{conclavev1.Class(x.Class), x.Owner, x.Environment, x.Sensitivity}
}

// Values returns the labels as users write them, "" for each one that is not set.
func (l Labels) Values() (all [len(LabelNames)]string) {
	if all = [...]string{"", l.Owner, l.Environment, l.Sensitivity}; l.Class != 0 {
		all[0] = ClassName(l.Class)
	}
	return all
}

// Or fills the labels that are not set with inherited ones.
func (l Labels) Or(inherited Labels) Labels {
	return Labels{
		cmp.Or(l.Class, inherited.Class), cmp.Or(l.Owner, inherited.Owner),
		cmp.Or(l.Environment, inherited.Environment), cmp.Or(l.Sensitivity, inherited.Sensitivity),
	}
}

// SameLabel compares two values of a label without regard to case.
func SameLabel(a, b string) bool { return strings.EqualFold(a, b) }

// Match reports whether a credential has each label that is set in l.
func (l Labels) Match(have Labels) bool {
	is := func(want, have string) bool { return want == "" || SameLabel(want, have) }
	return (l.Class == 0 || l.Class == have.Class) && is(l.Owner, have.Owner) && is(l.Environment, have.Environment) && is(l.Sensitivity, have.Sensitivity)
}

// Missing names the labels that are set in l and not in have.
func (l Labels) Missing(have Labels) (names []string) {
	got := have.Values()
	for i, want := range l.Values() {
		if want != "" && got[i] == "" {
			names = append(names, LabelNames[i])
		}
	}
	return names
}

// Inherited returns the labels that the mount passes on to its credentials. A class is never among
// them, because it promises that the value was validated.
func (o *Options) Inherited() Labels {
	return Labels{Owner: o.Labels.GetOwner(), Environment: o.Labels.GetEnvironment(), Sensitivity: o.Labels.GetSensitivity()}
}

// Directory has the owner and the environment of an app's or team's directory.
type Directory struct {
	Labels
	// OfTeam says that a team exists, so other labels are rejected.
	OfTeam bool
}

// DirectoryLabels returns the labels that a new secret at Path starts with: those of the app whose
// directory it is in.
func (c *Call) DirectoryLabels() Directory {
	if c.Options.Directory == nil {
		return Directory{}
	}
	return c.Options.Directory(c.Tx, c.Path)
}

// CheckLabels applies the rules of the mount to a write. Before is nil for a new credential. A
// credential that is older than a rule stays writable: only the labels that change are checked.
func (o *Options) CheckLabels(before *Labels, after Labels) error {
	if len(o.RequiredMetadata) == 0 && o.Labels == nil {
		return nil
	}
	var was [len(LabelNames)]string
	if before != nil {
		was = before.Values()
	}
	allowed := [...][]string{nil, o.Labels.GetAllowedOwners(), o.Labels.GetAllowedEnvironments(), o.Labels.GetAllowedSensitivities()}
	var missing []string
	for i, value := range after.Values() {
		switch name := LabelNames[i]; {
		case before != nil && value == was[i]:
		case value == "" && slices.Contains(o.RequiredMetadata, name):
			missing = append(missing, name)
		case value != "" && len(allowed[i]) > 0 && !slices.Contains(allowed[i], value):
			return fault.New(fault.Invalid, "this mount does not allow that %s; allowed values: %s", name, strings.Join(allowed[i], ", "))
		}
	}
	if missing == nil {
		return nil
	}
	return fault.New(fault.Invalid, "this mount requires metadata that is missing: %s", strings.Join(missing, ", ")).
		WithCode(fault.LabelsMissing, "labels", strings.Join(missing, ","))
}
