package web

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// changes are the new values of fields. Nil removes a field.
type changes map[string]json.RawMessage

func encode(value any) json.RawMessage {
	text, _ := plainjson.Marshal(value) // strings and valid JSON always encode
	return text
}

func (c changes) applyTo(stored changes) *conclavev1.Value {
	all := changes{}
	maps.Copy(all, stored)
	maps.Copy(all, c)
	maps.DeleteFunc(all, func(_ string, value json.RawMessage) bool { return value == nil })
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: encode(all)}}
}

// isPatch reports whether a merge patch would set exactly these values.
func (c changes) isPatch() bool {
	for _, value := range c {
		if bytes.HasPrefix(value, []byte("{")) || string(value) == "null" {
			return false
		}
	}
	return true
}

// versionField carries the version that the person has seen, for check-and-set.
func versionField(version uint32) view.Field {
	return view.Field{Control: view.Hidden, Name: "version", Value: fmt.Sprint(version)}
}

// entries returns the rows of the form: those that were posted, or one for each key.
func (r *request) entries(keys []string) (all []view.Entry) {
	values, modes := r.in.PostForm["value"], r.in.PostForm["mode"]
	stored := make([]string, len(values))
	copy(stored, r.in.PostForm["stored"])
	for i, key := range r.in.PostForm["key"] {
		if i < min(len(values), len(modes)) && key+values[i]+stored[i] != "" {
			e := view.Entry{Key: key, Value: values[i], Mode: modes[i], Stored: stored[i]}
			if e.Stored != "" && slices.Contains(r.in.PostForm["remove"], e.Stored) {
				e.Key, e.Mode = e.Stored, view.Removed
			}
			all = append(all, e)
		}
	}
	if len(all) == 0 {
		all = withStored(nil, keys)
	}
	return append(all, view.Entry{})
}

// isEditable reports whether a browser sends the name of a field back as it is.
func isEditable(key string) bool { return !strings.ContainsAny(key, "\r\n\x00") }

// withStored starts the rows with one for each editable key that has none.
func withStored(entries []view.Entry, keys []string) (all []view.Entry) {
	hasRow := map[string]bool{}
	for _, e := range entries {
		hasRow[e.Stored] = true
	}
	for _, key := range keys {
		if isEditable(key) && !hasRow[key] {
			all = append(all, view.Entry{Key: key, Stored: key})
		}
	}
	return append(all, entries...)
}

func changesIn(entries []view.Entry) (changes, error) {
	all, named := changes{}, map[string]bool{}
	for _, e := range entries {
		blank, twice := e.Value == "" && e.Mode != view.Removed && e.Mode != view.AsEmpty, named[e.Key]
		named[e.Key] = true
		switch {
		case blank && e.Key == "":
		case e.Key == "":
			return nil, fault.New(fault.Invalid, "each value needs a name")
		case twice:
			return nil, fault.New(fault.Invalid, "the field %q appears twice; enter its value in one row, and clear the other", e.Key)
		case blank && e.Stored == "":
			return nil, fault.New(fault.Invalid, "the field %q has no value; enter one, or choose the type Empty", e.Key)
		case blank:
		case e.Value != "" && (e.Mode == view.Removed || e.Mode == view.AsEmpty):
			return nil, fault.New(fault.Invalid, "the type %s would discard the value of %q; clear the value, or choose another type", e.Mode, e.Key)
		case e.Mode == view.Removed:
			all[e.Key] = nil
		case e.Mode == view.AsEmpty:
			all[e.Key] = encode("")
		case e.Mode != view.AsJSON:
			all[e.Key] = encode(e.Value)
		case !json.Valid([]byte(e.Value)):
			return nil, fault.New(fault.Invalid, "the value of %q is not valid JSON", e.Key)
		default:
			all[e.Key] = json.RawMessage(strings.TrimSpace(e.Value))
		}
	}
	if len(all) == 0 {
		return nil, fault.New(fault.Invalid, "nothing was saved, because no field has a new value")
	}
	return all, nil
}

// keepTypes chooses JSON for the automatic entries of fields that are not strings, and rejects a
// value of another type than the stored one.
func (r *request) keepTypes(s *secret, seen uint32, entries []view.Entry) (err error) {
	for i, e := range entries {
		if e.Mode != view.Auto || e.Value == "" {
			continue
		}
		var stored changes
		if r.may(s.check("read", "data")) {
			if stored, err = r.editedFields(s, seen); err != nil {
				return err
			}
		}
		value := []byte(strings.TrimSpace(e.Value))
		switch kind := kindOf(stored[e.Stored]); {
		case kind == "string":
		case kind == "", kind == "null":
			return fault.New(fault.Invalid, "the type of %q is unknown; choose Text or JSON", e.Key)
		case !json.Valid(value), kindOf(value) != kind:
			return fault.New(fault.Invalid, "the value of %q is not valid JSON of its type, %s; correct it, or choose Text or JSON to change the type", e.Key, kind)
		default:
			entries[i].Mode = view.AsJSON
		}
	}
	return nil
}

// warnOfSpaces reports what a paste or the Enter key adds unnoticed to a name or a one-line value.
func (r *request) warnOfSpaces(entries []view.Entry) {
	for _, e := range entries {
		value := strings.TrimSpace(e.Value)
		padded := value != e.Value && e.Mode != view.AsJSON && !strings.Contains(value, "\n")
		if padded || e.Value != "" && e.Key != strings.TrimSpace(e.Key) {
			warning := fmt.Sprintf("The name or value of %q starts or ends with a space or line break, which is stored as you entered it.", e.Key)
			r.frame.Warnings = append(r.frame.Warnings, warning)
		}
	}
}

// knownDeleted is a form field. It is set if the person was told that there are no fields to keep.
const knownDeleted = "deleted"

// editedFields returns the version that the person has seen, and reads it at most once. A repeated
// save thus builds the same request, although its first attempt has written a newer version.
func (r *request) editedFields(s *secret, seen uint32) (changes, error) {
	if s.edited != nil || seen == 0 {
		return s.edited, nil
	}
	out, err := r.get(s, 0)
	isOutdated := err == nil && out.Version.GetVersion() != seen
	if isOutdated {
		out, err = r.get(s, seen)
	}
	switch {
	case err == nil:
		if s.edited = fieldsOf(out.Value); s.edited == nil {
			return nil, fault.New(fault.Precondition, "the secret is a raw value without fields; replace it with 'conclave kv put'")
		}
	case !fault.Is(err, fault.NotFound):
		return nil, err
	case r.field(knownDeleted) != "":
		s.edited = changes{}
	case isOutdated:
		return nil, fault.New(fault.Conflict, "version %d was replaced while you were editing; check the secret, and open Edit again", seen)
	default:
		return nil, fault.New(fault.Precondition, "nothing was saved, because the latest version is deleted and its other fields would be lost. "+
			"Undelete it under Versions, or open Edit to start without fields.")
	}
	return s.edited, nil
}

// save changes some fields of the version that the person has seen. Version 0 creates the secret.
func (r *request) save(s *secret, seen uint32, c changes, labels *conclavev1.Metadata) error {
	patches := seen > 0 && c.isPatch() && labels == nil && r.field(knownDeleted) == "" && !s.isGone()
	if patches && r.denial(s.check("patch", "data")) == "" {
		out, err := r.kv().Patch(r.ctx, &conclavev1.PatchRequest{Mount: s.mount, Path: s.name, MergePatch: encode(c), CheckAndSet: &seen})
		return r.saved(s, out, err)
	}
	stored, err := r.editedFields(s, seen)
	if err != nil {
		return err
	}
	out, err := r.kv().Put(r.ctx, &conclavev1.PutRequest{Mount: s.mount, Path: s.name, Value: c.applyTo(stored), CheckAndSet: &seen, Metadata: labels})
	return r.saved(s, out, withClassAdvice(err))
}

func (r *request) saved(s *secret, out *conclavev1.PutResponse, err error) error {
	if warning := out.GetWarning(); warning != "" {
		r.frame.Warnings = append(r.frame.Warnings, warning)
	}
	return r.finish(err, s.link("show"), "Saved version %d of %s.", out.GetVersion().GetVersion(), s.path())
}

// latest returns the current version. Without permission for the metadata, that takes a read.
func (r *request) latest(s *secret) (*conclavev1.Version, error) {
	if s.about == nil {
		out, err := r.get(s, 0)
		return out.GetVersion(), err
	}
	if all := s.about.Versions; len(all) > 0 {
		return all[len(all)-1], nil
	}
	return nil, nil
}

func editPage(r *request, s *secret) (*view.Page, error) {
	if e, ok := r.environmentOf(s); ok && !r.posted() && r.saveDenial(e) == "" { // the editor cannot use "patch" alone
		r.location = r.frame.Base + e.link("variable")
		return nil, nil
	}
	page := s.actionPage("Edit fields")
	keys, err := r.keys(s)
	if err != nil {
		return nil, err
	}
	version := s.about.GetCurrentVersion()
	if r.action() == "load" {
		out, err := r.get(s, 0)
		if err != nil {
			return nil, err
		}
		keys, version = slices.Sorted(maps.Keys(dotenv.Fields(out.Value.GetObject()))), out.Version.GetVersion()
	} else if !r.posted() && (s.about == nil || keys == nil && !s.isGone()) && r.may(s.check("read", "data")) {
		load := view.Cell{view.Post("Load the fields", r.here(), "load").Primary()}
		return page.Add(view.Notice{Tone: view.Neutral, Text: "Loading the field names is an audited read. The values stay hidden.", Actions: load}), nil
	}
	form := &view.Form{
		Fields: []view.Field{versionField(version), attemptField()}, Entries: r.entries(keys), Buttons: []view.Submit{{Text: "Save", Do: "save", Denial: r.editDenial(s)}},
		Cancel: s.link("show"), Command: r.kvCommand("patch", s, " --cas {version} NAME=VALUE"),
	}
	page.Lead = "Fields that you leave blank keep their values. Saving creates a new version."
	if s.isGone() && !r.posted() || r.field(knownDeleted) != "" {
		page.Lead = "The latest version has no value, so the new version will have only the fields that you enter."
		form.Fields = append(form.Fields, view.Field{Control: view.Hidden, Name: knownDeleted, Value: "true"})
	}
	for _, key := range keys {
		if !isEditable(key) {
			page.Add(view.Notice{Tone: view.Neutral, Text: fmt.Sprintf("The field %q keeps its value. A browser would change its name, so edit it with 'conclave kv patch'.", key)})
		}
	}
	if form.Entries[0].Stored != "" {
		form.Buttons = append(form.Buttons, view.Submit{Text: "Show current values", Do: "show", Secondary: true, Denial: r.denial(s.check("read", "data"))})
	}
	if r.action() == "show" {
		r.submit(form, func() error { return r.showCurrent(s, form.Entries) })
	}
	if r.action() == "save" {
		r.submit(form, func() error { return r.saveEdit(s, form, keys) })
	}
	return page.Add(view.NewCard("", form)), nil
}

func (r *request) showCurrent(s *secret, entries []view.Entry) error {
	values, err := r.values(s, 0)
	for i, e := range entries {
		if value, exists := values[e.Stored]; exists {
			entries[i].Current = view.Cell{view.Revealed(value)}
		}
	}
	return err
}

// withRenames turns each renamed entry into a removal and a new field. The result can have stored
// values, so it must not be shown.
func (r *request) withRenames(s *secret, seen uint32, entries []view.Entry) (all []view.Entry, err error) {
	for _, e := range entries {
		if e.Stored == "" || e.Key == e.Stored {
			all = append(all, e)
			continue
		}
		stored, err := r.editedFields(s, seen)
		if err != nil {
			return nil, err
		}
		switch {
		case stored[e.Key] != nil:
			return nil, fault.New(fault.AlreadyExists, "the field %q already exists; choose another name", e.Key)
		case stored[e.Stored] == nil:
			return nil, fault.New(fault.NotFound, "the secret no longer has the field %q; reload the page", e.Stored)
		case e.Value == "" && e.Mode != view.AsEmpty:
			e.Value, e.Mode = string(stored[e.Stored]), view.AsJSON
		}
		all = append(all, e, view.Entry{Key: e.Stored, Mode: view.Removed})
	}
	return all, nil
}

// saveEdit moves the form to the current version, which has the keys, after a conflict.
func (r *request) saveEdit(s *secret, form *view.Form, keys []string) error {
	seen, err := parseVersion(r.field("version"))
	if err != nil {
		return err
	}
	if err = r.saveEntries(s, seen, form); !fault.Is(err, fault.Conflict) {
		return err
	}
	other, unknown := r.latest(s)
	if unknown != nil || other.GetVersion() == seen {
		return err
	}
	form.Fields[0], form.Entries = versionField(other.GetVersion()), withStored(form.Entries, keys)
	return fault.New(fault.Conflict, "nothing was saved, because %s wrote version %d while you were editing. "+
		"Your input is still below. Save again to apply it to that version; the fields that you left blank keep their new values.",
		cmp.Or(other.GetCreatedBy(), "somebody"), other.GetVersion())
}

func (r *request) saveEntries(s *secret, seen uint32, form *view.Form) error {
	if err := r.keepTypes(s, seen, form.Entries); err != nil {
		return err
	}
	r.warnOfSpaces(form.Entries)
	entries, err := r.withRenames(s, seen, form.Entries)
	if err != nil {
		return err
	}
	changed, err := changesIn(entries)
	if err != nil {
		return err
	}
	return r.save(s, seen, changed, nil)
}

func (r *request) pathField() view.Field {
	return view.Field{Name: "path", Label: "Path", Value: r.query.Get("path"), Placeholder: "secret/team/app/prod/database", Required: true, Focus: true, Mono: true}
}

// target returns the secret in the posted pathField.
func (r *request) target() (*secret, error) {
	s, err := r.locate(r.field("path"))
	if err == nil && !s.versioned {
		err = fault.New(fault.Precondition, "the mount %s has no versions, so a write could replace a secret unnoticed; use 'conclave kv put'", s.mount)
	}
	return s, err
}

func newSecretPage(r *request) (*view.Page, error) {
	form := &view.Form{
		Fields: []view.Field{r.pathField(), attemptField()}, Entries: r.entries(nil), More: labelFields(nil),
		Buttons: []view.Submit{{Text: "Create secret"}}, Cancel: "secrets", Command: r.command("kv put {path} --cas 0 NAME=VALUE"),
	}
	form.Refill(url.Values{"class": {r.query.Get("class")}})
	r.submit(form, func() error {
		s, err := r.target()
		if err != nil {
			return err
		}
		r.warnOfSpaces(form.Entries)
		values, err := changesIn(form.Entries)
		if err != nil {
			return err
		}
		if err = r.save(s, 0, values, r.changedLabels()); fault.Is(err, fault.Conflict) {
			return fault.New(fault.AlreadyExists, "a secret already exists at this path; edit it, or choose another path")
		}
		return err
	})
	return &view.Page{Title: "New secret", Crumbs: crumb("Secrets", "secrets"), Blocks: []view.Block{view.NewCard("", form)}}, nil
}
