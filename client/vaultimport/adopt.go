package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// object is JSON as the source has it.
type object = map[string]json.RawMessage

// thing is an object of the source that becomes one of the cluster.
type thing struct {
	// kind is what the report counts it as.
	kind, path string
	fields     object
	// hidden are fields that can be written and not be read, such as a password.
	hidden object
	// route takes the object. It is that of an engine, if there is one, for a path in its mount.
	route  *engine.Route
	of     *engine.Engine
	within string
	// form and proven are those of its item. OtherHidden says that a hidden field differs here.
	form                string
	proven, otherHidden bool
	// samePassword says that the source has not changed a user's password since its import.
	samePassword bool
}

// adopt reconciles an object that a single request writes.
func (i *importer) adopt(ctx context.Context, t thing) (outcome, error) {
	if t.of != nil {
		t.route, _ = routeAt(t.of, t.within)
	}
	if t.route == nil {
		i.left(t.path, "Conclave has no matching endpoint")
		return behind, nil
	}
	known, ok := i.known(t)
	if !ok {
		return behind, nil
	}
	theirs, err := t.route.Decode(encode(known))
	if err != nil {
		i.rejected(t.path, err)
		return behind, nil
	}
	var found json.RawMessage
	if _, ok, err = i.find(ctx, t.path, &found); err != nil || !ok {
		return behind, err
	}
	ours := decode(t.route, found)
	if ours == nil && proto.Size(plain(theirs)) == 0 && t.hidden == nil { // nobody has chosen anything
		i.ledger.set(t.path, nil)
		i.met.Store(t.path, behind)
		return behind, nil
	}
	it := item{kind: t.kind, path: t.path, form: t.form, source: []any{known, t.hidden["role_id"]}, exists: ours != nil, proven: t.proven}
	switches := i.keepBehavior(t.path, theirs, found)
	it.equal = it.exists && !t.otherHidden && proto.Equal(expanded(ours), expanded(unlabeled(plain(theirs))))
	it.write = func(ctx context.Context, replace bool) (bool, error) {
		if name := i.lacks(theirs); name != "" {
			i.left(t.path, lacking, name)
			return false, nil
		}
		input := clearing(known, nil)
		maps.Copy(input, t.hidden)
		maps.Copy(input, switches)
		for _, name := range inert {
			if value := t.fields[name]; value != nil {
				input[name] = value
			}
		}
		if t.of != nil {
			if err := refusal(ctx, t.of, engine.Options{}, t.within, encode(input)); err != nil {
				i.rejected(t.path, err)
				return false, nil
			}
		}
		if replace {
			if input = clearing(input, writable(t.route, found)); input["password_unset"] != nil || t.samePassword { // the password stays
				delete(input, "password_hash")
				delete(input, "password")
				delete(input, "password_unset")
			}
		}
		return i.put(ctx, t.path, encode(input))
	}
	return i.reconcile(ctx, i.withHidden(&t, it))
}

// clearing returns their fields, and empty values for those that only we have. A write keeps the
// fields that it does not name.
func clearing(theirs, ours object) object {
	input := object{}
	for name, value := range chosenOf(maps.Clone(ours)) {
		input[name] = json.RawMessage(cmp.Or(map[byte]string{'"': `""`, '[': "[]", '{': "{}", 't': "false"}[value[0]], "0"))
	}
	maps.Copy(input, theirs)
	return input
}

func unlabeled(m proto.Message) proto.Message {
	for _, name := range localFields {
		if f := m.ProtoReflect().Descriptor().Fields().ByTextName(name); f != nil {
			m.ProtoReflect().Clear(f)
		}
	}
	return m
}

func encode(fields object) json.RawMessage {
	text, _ := json.Marshal(fields) // what was JSON is JSON
	return text
}

// writable returns the fields of the cluster's object that an import writes.
func writable(r *engine.Route, found json.RawMessage) (known object) {
	var fields object
	if json.Unmarshal(found, &fields) != nil {
		return nil
	}
	unfold(fields)
	for name := range keptSecret {
		delete(fields, name)
	}
	dropLocal(fields)
	for _, name := range inert {
		delete(fields, name)
	}
	text, _, err := r.Known(encode(fields))
	if err != nil || json.Unmarshal(text, &known) != nil {
		return nil
	}
	return known
}

// decode returns what the cluster has, nil when nobody has set anything.
func decode(r *engine.Route, found json.RawMessage) proto.Message {
	known := writable(r, found)
	if known == nil {
		return nil
	}
	m, err := r.Decode(encode(known))
	if err != nil || proto.Size(plain(m)) == 0 {
		return nil
	}
	return m
}

// plain leaves out which fields a message was made of.
func plain(m proto.Message) proto.Message {
	if given := m.ProtoReflect().Descriptor().Fields().ByName(engine.Given); given != nil {
		m.ProtoReflect().Clear(given)
	}
	return m
}

// usual are fields of the source that mean nothing here, and the values that they have there unless
// somebody changes them. "" stands for any.
var usual = map[string]string{
	"name": "", "type": "", "inheritable": "true", "disable_iss_validation": "true",
	"namespace_in_state": "true", "ocsp_cache_size": "100", "role_cache_size": "200",
	"oidc_response_mode": `"query"`, "oidc_response_types": `["code"]`,
}

// inert are fields that the cluster stores, but that have no effect. They are written, so that
// Terraform reads them back, and are not compared.
var inert = []string{"disable_iss_validation", "issuer", "pem_keys", "namespace_in_state", "oidc_response_mode", "oidc_response_types"}

// known leaves out the fields that the cluster does not have. If one of them could be a limit, the
// object stays behind.
func (i *importer) known(t thing) (known object, ok bool) {
	var limits, lost []string
	for _, name := range slices.Sorted(maps.Keys(t.fields)) {
		_, ignored, err := t.route.Known(encode(object{name: t.fields[name]}))
		if slices.Contains(inert, name) && (name != "issuer" || string(t.fields["disable_iss_validation"]) != "true") {
			ignored = slices.Collect(maps.Keys(chosenOf(object{name: t.fields[name]})))
		}
		switch value, silent := usual[name]; {
		case err != nil:
			limits = append(limits, called(name))
		case len(ignored) > 0 && (!silent || value != "" && value != string(t.fields[name])):
			lost = append(lost, called(name))
		}
	}
	if len(limits) > 0 {
		i.left(t.path, wider, strings.Join(limits, ", "))
		return nil, false
	}
	if len(lost) > 0 {
		i.left(t.path, lesser, strings.Join(lost, ", "))
	}
	text, _, err := t.route.Known(encode(t.fields))
	if err == nil {
		err = json.Unmarshal(text, &known)
	}
	for _, name := range inert {
		delete(known, name)
	}
	if err != nil {
		i.rejected(t.path, err)
	}
	return known, err == nil
}

var plainName = lazyregexp.New(`^[a-z_]{1,64}$`)

// called is the name of a field, unless it could do something to a terminal.
func called(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return "(unprintable name)"
}

// lacks names a policy of a role that is in neither place.
func (i *importer) lacks(role proto.Message) string {
	var names []string
	switch r := role.(type) {
	case interface{ GetTokenPolicies() []string }:
		names = r.GetTokenPolicies()
	case interface{ GetPolicies() []string }:
		names = r.GetPolicies()
	case interface{ GetAllowedPolicies() []string }:
		names = r.GetAllowedPolicies()
	}
	return i.absentOf(append(names, "default"))
}

func (i *importer) absentOf(names []string) string {
	for _, name := range names {
		if i.absent[name] || i.absent["*"] {
			return name
		}
	}
	return ""
}

// routeAt finds what takes writes at a path in a mount, nil when nothing does.
func routeAt(e *engine.Engine, path string) (route *engine.Route, rest string) {
	for i := range e.Routes {
		if rest, ok := e.Routes[i].Match(path); ok && e.Routes[i].Verb == engine.Write {
			return &e.Routes[i], rest
		}
	}
	return nil, ""
}

// refusal is why an engine does not take a write at a path of its mount. The engine is that of this
// program, over a mount that holds nothing.
func refusal(ctx context.Context, e *engine.Engine, o engine.Options, path string, input json.RawMessage) error {
	r, rest := routeAt(e, path)
	if r == nil {
		return errors.New("there is no matching endpoint in Conclave")
	}
	in, err := r.Decode(input)
	if err != nil {
		return err
	}
	call := &engine.Call{Path: rest, Now: time.Now(), Options: o, Tx: empty{}, Answers: new(engine.Answers)}
	if e == databaseEngine() { // it asks for an ID before it checks anything, and verifies no connection here
		call.Answers = nil
	}
	_, err = r.Handle(ctx, call, in)
	if _, asks := errors.AsType[*engine.Pending](err); asks { // it has no objection, and would begin with the work
		return nil
	}
	return err
}

// empty is the state of a mount that holds nothing.
type empty struct{ engine.Standalone }

func (empty) Get(string) (*engine.Record, bool, error) { return nil, false, nil }
func (empty) Put(string, *engine.Record)               {}
func (empty) Delete(string)                            {}
func (empty) Revision() engine.Revision                { return engine.Revision{} }
func (empty) Scan(string, string) iter.Seq2[string, *engine.Index] {
	return func(func(string, *engine.Index) bool) {}
}

// lazily builds an engine on first use, so that other commands do not pay for it.
func lazily(build func() engine.Engine) func() *engine.Engine {
	return sync.OnceValue(func() *engine.Engine { return new(build()) })
}
