package rotation

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/queue"
)

// patience is how long a service has for a step.
const patience = 30 * time.Second

// request is what the service of a webhook gets for each step. A value is the JSON object that it
// is, or a text; bytes that are no text stand in {"base64": "..."}.
type request struct {
	// Type is "rotation.step." and the step, as Standard Webhooks recommends.
	Type string `json:"type"`
	// ID is the same for all requests of a rotation, and Sequence grows with each step: a request
	// with a lower one than the last is late. A restore begins a new epoch, which counts more than
	// what follows.
	ID       string `json:"id"`
	Sequence uint64 `json:"sequence"`
	// Step is create, set, test, finish or undo.
	Step        string `json:"step"`
	Namespace   string `json:"namespace,omitempty"`
	Path        string `json:"path"`
	Compromised bool   `json:"compromised,omitempty"`
	// Current is the value that readers get, Pending the new one, and Former the one that ends.
	Current json.RawMessage `json:"current,omitempty"`
	Pending json.RawMessage `json:"pending,omitempty"`
	Former  json.RawMessage `json:"former,omitempty"`
}

// response is the result of a step.
type response struct {
	// value is the new one, after the step create.
	value *conclavev1.Value
	// acceptedUntil is the end of the former value at the target, after the step finish.
	acceptedUntil int64
}

// requestStep is what services call the present step.
func (t *secretTx) requestStep() string {
	if t.r.Step == stepGrace {
		return "finish"
	}
	return t.r.Step
}

// offer stores the random value that the step create proposes, so that a retry has the same body.
// The service may make a value where nobody else can.
func (t *secretTx) offer() error {
	value, _ := t.generate()
	t.r.Offered = true
	err := t.propose(value)
	if isRefusal(err) { // such as a password with a space for an api-key
		err = t.propose(nil)
	}
	if err != nil {
		return err
	}
	return t.soon()
}

// ask writes the request for the service.
func (t *secretTx) ask(o *order) error {
	values, call := t.stored(), t.call()
	current, err := values.Value(call, 0)
	if err != nil && !t.Deleted {
		return err
	}
	namespace, err := t.tx.View.Path()
	if err != nil {
		return err
	}
	// Only the step create returns a value. In later steps, the current one can be deleted.
	o.plain = t.Class != conclavev1.Class_CLASS_UNSPECIFIED && (t.r.Step != stepCreate || isPlain(current.GetObject()))
	r := request{ID: t.r.Id, Sequence: t.r.Sequence, Step: t.requestStep(), Namespace: namespace, Path: t.Path, Compromised: t.r.Compromised, Current: o.textOf(current)}
	if epoch := t.tx.View.Revision().Epoch; r.Sequence == 0 || r.Sequence>>40 != epoch {
		r.Sequence = epoch<<40 + t.tx.View.RevisionOf(t.record())
	}
	if t.r.Step == stepGrace {
		read := values.Value
		if t.r.Hidden {
			read = values.Hidden
		}
		former, err := read(call, t.r.Former)
		if err != nil && !isRefusal(err) { // somebody may have deleted it
			return err
		}
		if former != nil && !t.r.Compromised && (proto.Equal(former, current) || t.isRolledBack()) { // the target must go on taking it
			o.webhook = ""
			return nil
		}
		r.Former = o.textOf(former)
	} else {
		if o.result.value, err = values.Pending(call); err != nil {
			return err
		}
		if o.result.value == nil && (t.r.Step == stepSet || t.r.Step == stepTest) {
			o.failure = fault.New(fault.Precondition, "the new value was lost: the secret was removed and written again during the rotation")
		}
		r.Pending = o.textOf(o.result.value)
	}
	// Requests with the same ID have the same body.
	r.Type, o.key = "rotation.step."+r.Step, fmt.Sprintf("%s-%s-%x-%d", r.ID, r.Step, r.Sequence, t.Version)
	o.body, err = json.Marshal(r)
	return err
}

// isRolledBack reports whether a version after the rotation's has an older secret part.
func (t *secretTx) isRolledBack() bool {
	return t.Version > t.r.Version && t.Generation <= uint64(t.r.Former)
}

// carryOut sends the request of a step, if it has one.
func (s *Store) carryOut(ctx context.Context, o *order, slot *queue.Turn) (response, error) {
	if !o.external() {
		return o.result, o.failure
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	body, err := s.webhooks.Call(ctx, o.view, o.webhook, o.key, o.body)
	result := o.result
	if err == nil {
		result, err = o.read(body)
	}
	switch {
	case err == nil:
		slot.End(queue.Done, nil)
	case isRefusal(err):
		slot.End(queue.Rejected, err)
	default:
		slot.End(queue.Unknown, err)
	}
	return result, err
}

// read interprets the body of a 2xx response. An error of the kind Unknown says that it may not
// come from the service, as with the login page of a proxy. The step is then retried.
func (o *order) read(body []byte) (response, error) {
	body = bytes.TrimSpace(bytes.TrimPrefix(body, []byte("\ufeff")))
	switch {
	case bytes.HasPrefix(body, []byte("<")):
		return o.result, fault.New(fault.Unknown, "the webhook %s responded with an HTML or XML page; check its address and any proxy in between", o.webhook)
	case object.Check(body) != nil:
		return o.result, fault.New(fault.Unknown, `the response of the webhook %s is not a valid JSON object; it must return the "id" of the request`, o.webhook)
	}
	if id, _ := object.Text(object.Get(body, "id")); string(id) != o.id {
		return o.result, fault.New(fault.Unknown, `the response of the webhook %s lacks the "id" of the rotation; it must return that of the request`, o.webhook)
	}
	switch o.step {
	case stepCreate:
		return o.readValue(body)
	case stepGrace:
		return o.readResidue(body)
	}
	return o.result, nil
}

// readValue reads {"pending": VALUE}.
func (o *order) readValue(body []byte) (response, error) {
	made := object.Get(body, "pending")
	if made == nil {
		return o.result, fault.New(fault.Precondition, `the webhook returned no "pending"; return the new value there, which can be the one that was offered`)
	}
	var encoded struct {
		Base64 []byte `json:"base64"`
	}
	switch text, isText := object.Text(made); {
	case isText && o.plain:
		return response{value: content.Object(map[string]string{content.Field: string(text)})}, nil
	case isText:
		return response{value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: text}}}, nil
	case o.plain && !isPlain(made):
		return o.result, fault.New(fault.Precondition, `the secret is a plain string, so the webhook must return a string in "pending"`)
	case made[0] != '{':
		return o.result, fault.New(fault.Precondition, `the webhook returned no usable value: "pending" must be a JSON object or a string`)
	case object.Get(made, "base64") != nil && json.Unmarshal(made, &encoded) == nil:
		return response{value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: encoded.Base64}}}, nil
	}
	return response{value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: slices.Clone(made)}}}, nil
}

// readResidue reads {"accepted_until": TIME}.
func (o *order) readResidue(body []byte) (response, error) {
	field := object.Get(body, "accepted_until")
	if field == nil || string(field) == "null" {
		return o.result, nil
	}
	var until time.Time
	if until.UnmarshalJSON(field) != nil {
		return o.result, fault.New(fault.Precondition, `"accepted_until" in the response of the webhook must be a time in RFC 3339 format`)
	}
	return response{acceptedUntil: until.Unix()}, nil
}

func isPlain(doc []byte) (ok bool) {
	if object.Check(doc) == nil {
		_, ok = content.Unwrap(doc)
	}
	return ok
}

// textOf writes a value as JSON.
func (o *order) textOf(v *conclavev1.Value) json.RawMessage {
	switch v := v.GetKind().(type) {
	case *conclavev1.Value_Object:
		if o.plain && isPlain(v.Object) {
			return object.Get(v.Object, content.Field)
		}
		return v.Object
	case *conclavev1.Value_Binary:
		var text any = string(v.Binary)
		if !utf8.Valid(v.Binary) {
			text = map[string][]byte{"base64": v.Binary}
		}
		out, _ := json.Marshal(text) // never fails for these
		return out
	}
	return nil
}
