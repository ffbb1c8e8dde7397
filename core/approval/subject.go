package approval

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// subject is what an approval covers, besides the operation and its path.
type subject struct {
	input   string
	version uint32
	// digest changes if the same operation would reach another mount, value or webhook.
	digest []byte
}

func (s *Store) subjectOf(op *Operation) (*subject, error) {
	about, shown, h := new(subject), fieldsOf(op.Input.ProtoReflect()), sha256.New()
	_, _ = fmt.Fprintln(h, op.Target.Mount.Prefix, op.Target.Mount.Engine.Type, op.Target.Route.Pattern)
	if op.Target.Mount.IsKV() { // these only repeat the path
		delete(shown, "mount")
		delete(shown, "path")
	}
	var err error
	if op.Target.Route.Pattern == requirementPattern {
		err = s.pinRequirement(h, op, shown)
	} else if op.Target.Route.Verb == engine.Read && op.Target.Mount.Secrets() {
		about.version, err = pinValue(h, op)
	} else if op.Target.Mount.BuiltIn {
		about.version, err = pinSubjects(h, op)
	}
	if err != nil {
		return nil, err
	}
	text, err := plainjson.Marshal(shown)
	about.input, about.digest = string(text), h.Sum(nil)
	return about, err
}

// pinValue identifies the stored value that a read would return now.
func pinValue(h io.Writer, op *Operation) (version uint32, err error) {
	t, call := op.Target, *op.Call
	call.Tx = op.Tx.View.Begin(false).Below(t.Mount.Prefix)
	if t.Route.Reveals != nil && t.Route.Reveals.Version != nil {
		out, err := op.Preview(&call)
		if err != nil {
			return 0, err
		}
		version, made := t.Route.Reveals.Version(out)
		_, err = fmt.Fprintln(h, version, made)
		return version, err
	}
	_, err = pinCredential(h, op, op.Subjects[0])
	return 0, err
}

// pinSubjects identifies the mounts that an operation reaches, and the value that it reveals.
func pinSubjects(h io.Writer, op *Operation) (version uint32, err error) {
	for _, s := range op.Subjects {
		if s.Mount == nil {
			continue
		}
		if _, _ = fmt.Fprintln(h, s.Mount.Prefix); s.Action.Has(impact.Reveal) {
			if version, err = pinCredential(h, op, s); err != nil {
				return 0, err
			}
		}
	}
	return version, nil
}

func pinCredential(h io.Writer, op *Operation, s mount.Subject) (version uint32, err error) {
	credentials := s.Mount.Engine.Credentials
	if credentials == nil || credentials.Get == nil || s.Name == "" {
		return 0, nil
	}
	call := s.Mount.Call(s.View.Begin(false), op.Call.Now)
	call.Path = s.Name
	e, err := credentials.Get(call)
	if err != nil || e == nil {
		return 0, err
	}
	_, err = fmt.Fprintln(h, e.Version, e.Generation, e.Identity)
	return e.Version, err
}

// pinRequirement identifies what the names in a change of a requirement stand for now, and shows
// where its webhooks lead.
func (s *Store) pinRequirement(h io.Writer, op *Operation, shown map[string]any) error {
	m, _, err := s.locate(op.Tx.View, op.Target.Rest)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintln(h, m.Prefix)
	in, ok := op.Input.(*conclavev1.ApprovalRequirement)
	if !ok {
		return nil
	}
	f, err := s.factorOf(&engine.Call{Tx: op.Tx.View.Begin(true).Below(""), Path: op.Target.Rest}, in)
	for _, a := range f.GetApprovers() {
		if !a.Group && !identity.Exists(op.Tx.View, a.Id) { // a user who has never logged in gets a random ID
			a.Id = a.Name
		}
		_, _ = fmt.Fprintln(h, a.Id)
	}
	hosts := map[string]string{}
	for _, name := range in.RotatorWebhooks {
		info, err := webhook.Lookup(op.Tx, name)
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintln(h, info.Binding)
		hosts[name], shown["rotator_webhooks"] = info.Host, hosts
	}
	return err
}

// fieldsOf shows a decoded input, which is what the route acts on. Different inputs never look the
// same.
func fieldsOf(m protoreflect.Message) map[string]any {
	fields := map[string]any{}
	for f, v := range m.Range {
		fields[string(f.Name())] = fieldOf(f, v)
	}
	// An update lists the fields that it sets, including those that it clears.
	if given, ok := m.Interface().(interface{ GetGiven() []string }); ok && len(given.GetGiven()) > 0 {
		fields["given"] = access.Sorted(given.GetGiven())
		for _, name := range given.GetGiven() {
			if f := m.Descriptor().Fields().ByName(protoreflect.Name(name)); f != nil && !m.Has(f) {
				fields[name] = nil
			}
		}
	}
	return fields
}

func fieldOf(f protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch {
	case f.IsList():
		items := make([]any, v.List().Len())
		for i := range items {
			items[i] = valueOf(f, v.List().Get(i))
		}
		return items
	case f.IsMap():
		items := map[string]any{}
		for key, item := range v.Map().Range {
			items[key.String()] = valueOf(f.MapValue(), item)
		}
		return items
	}
	return valueOf(f, v)
}

func valueOf(f protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch x := v.Interface().(type) {
	case protoreflect.Message:
		if t, ok := x.Interface().(*timestamppb.Timestamp); ok && t.IsValid() {
			return t.AsTime()
		}
		return fieldsOf(x)
	case protoreflect.EnumNumber:
		if known := f.Enum().Values().ByNumber(x); known != nil {
			return known.Name()
		}
	case []byte:
		switch {
		case !utf8.Valid(x):
			return []any{"base64", x}
		case f.Name() == "object" && object.Check(x) == nil:
			return json.RawMessage(x)
		}
		return string(x)
	}
	return v.Interface()
}

// affected names the first subjects of an operation whose path does not name them, or returns nil.
func (s *Store) affected(op *Operation) *string {
	var paths []string
	for _, x := range op.Subjects {
		if x.Mount != nil && x.Route == nil && x.View.Namespace() == op.Tx.View.Namespace() {
			paths = append(paths, strings.TrimSuffix(s.Mounts.PathOf(x.View, x.Mount.Prefix)+"/"+x.Name, "/"))
		}
	}
	if paths = slices.Compact(paths); len(paths) == 0 || len(paths) == 1 && strings.HasSuffix(op.Sent.Path, "/"+paths[0]) {
		return nil
	}
	list, _ := redact.Join(paths, 3*engine.MaxPath)
	return &list
}
