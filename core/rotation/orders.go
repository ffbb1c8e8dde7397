package rotation

import (
	"context"
	"encoding/json"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/queue"
)

// patience is how long a service has for a step.
const patience = 30 * time.Second

// request is what the service of a webhook gets for each step. A value is the JSON object that it
// is, or a text; bytes that are no text stand in {"base64": "..."}.
type request struct {
	// ID is the same for all requests of a rotation, and Sequence grows with each step and attempt:
	// a request with a lower one than the last is late. A restore begins a new epoch, which counts
	// more than what follows.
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

// order is a step on its way: what to ask of whom, or a value that is there already.
type order struct {
	id, step string
	attempts uint32
	// engine says that the engine of the secret does everything.
	engine bool
	// waits says that it is not yet time for the step.
	waits   bool
	view    *state.View
	webhook string
	key     string
	body    []byte
	value   *conclavev1.Value
	failure error
}

// external reports whether the step sends a request to a webhook.
func (o *order) external() bool { return o != nil && o.webhook != "" && o.failure == nil }

// prepare returns the next step of a secret, nil if nothing can be done now.
func (s *Store) prepare(at place) (*order, error) {
	done, err := s.host.Use()
	if err != nil {
		return nil, nil
	}
	defer done()
	root, err := s.host.View()
	if err != nil {
		return nil, nil
	}
	v, open := root.In(at.namespace)
	if !open {
		return nil, nil
	}
	t, err := s.open(v.Begin(false), at)
	if t == nil || err != nil {
		return nil, err
	}
	if t.r.Id == "" {
		return nil, errNoSecret
	}
	o := &order{id: t.r.Id, step: t.r.Step, attempts: t.r.Attempts, view: t.tx.View}
	if t.mount.Engine.Rotation.Stages == nil {
		switch {
		case t.r.Policy.Rotator != byDatabase:
			o.failure = fault.New(fault.Precondition, "this password belongs to a database account: its rotation policy must use the database rotator")
		case t.r.Step == stepCreate:
			o.engine = true
		default:
			o.waits = true
		}
		return o, nil
	}
	if t.index.Gone && t.r.Step != stepGrace {
		return nil, errNoSecret
	}
	if t.r.Step == stepGrace {
		if o.waits, err = t.waits(); o.waits || err != nil {
			return o, err
		}
	}
	if t.r.Step == stepCreate {
		o.value, o.failure = t.generate()
	}
	if t.r.Policy.Rotator == byDatabase {
		o.failure = fault.New(fault.Precondition, "the database rotator applies only to static roles and connections of a database mount; for a stored secret, use generate or webhook")
	}
	if t.r.Policy.Rotator == byWebhook {
		o.webhook = t.r.Policy.Webhook
		return o, t.ask(o)
	}
	return o, nil
}

// generate makes a new value in the form of the present one.
func (t *turn) generate() (*conclavev1.Value, error) {
	password, err := engine.PasswordsBy(t.call(), t.r.Policy.PasswordPolicy)
	if err != nil {
		return nil, err
	}
	return t.mount.Engine.Rotation.Stages.Generate(t.call(), password)
}

// ask writes the request for the service.
func (t *turn) ask(o *order) error {
	stages, call := t.mount.Engine.Rotation.Stages, t.call()
	current, err := stages.Value(call, 0)
	if err != nil && !t.index.Gone {
		return err
	}
	namespace, err := t.tx.View.Path()
	if err != nil {
		return err
	}
	r := request{
		ID: t.r.Id, Sequence: t.tx.View.Revision().Epoch<<40 + t.tx.View.RevisionOf(t.record()), Step: t.r.Step, Namespace: namespace, Path: t.path, Compromised: t.r.Compromised, Current: textOf(current),
	}
	switch t.r.Step {
	case stepCreate:
		r.Pending, o.failure = textOf(o.value), nil // the service may make one where nobody else can
	case stepGrace:
		former, err := stages.Value(call, t.r.Former)
		if err != nil && !isRefusal(err) { // somebody may have deleted it
			return err
		}
		if former != nil && proto.Equal(former, current) && !t.r.Compromised { // rolled back: the target must go on taking it
			o.webhook = ""
			return nil
		}
		r.Step, r.Former = "finish", textOf(former)
	default:
		pending, err := stages.Pending(call)
		if err != nil {
			return err
		}
		if pending == nil && t.r.Step != stepUndo {
			o.failure = fault.New(fault.Precondition, "the new value was lost: the secret was removed and written again during the rotation")
		}
		r.Pending = textOf(pending)
	}
	o.key = r.ID + "-" + r.Step
	o.body, err = json.Marshal(r)
	return err
}

// carryOut does what is to be done outside of the cluster, and returns the new value if the step
// makes one.
func (s *Store) carryOut(ctx context.Context, o *order, slot *queue.Turn) (*conclavev1.Value, error) {
	if !o.external() {
		return o.value, o.failure
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answer, err := s.webhooks.Call(ctx, o.view, o.webhook, o.key, o.body)
	switch {
	case err == nil:
		slot.End(queue.Done, nil)
	case isRefusal(err):
		slot.End(queue.Rejected, err)
	default:
		slot.End(queue.Unknown, err)
	}
	if err != nil || o.step != stepCreate {
		return nil, err
	}
	return valueOf(answer, o.value)
}

// valueOf reads the value that a service has made: {"pending": VALUE}. One that makes none leaves
// it at the one that it was offered.
func valueOf(answer []byte, offered *conclavev1.Value) (*conclavev1.Value, error) {
	if len(answer) == 0 || object.Check(answer) != nil {
		return offered, nil
	}
	made := object.Get(answer, "pending")
	switch {
	case made == nil:
		return offered, nil
	case made[0] == '"':
		text, ok := object.Text(made)
		if ok {
			return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: text}}, nil
		}
	case made[0] == '{':
		var bytes struct {
			Base64 []byte `json:"base64"`
		}
		if object.Get(made, "base64") != nil && json.Unmarshal(made, &bytes) == nil {
			return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: bytes.Base64}}, nil
		}
		return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: slices.Clone(made)}}, nil
	}
	return nil, fault.New(fault.Precondition, `the webhook returned no usable value: "pending" must be a JSON object or a string`)
}

// textOf writes a value as JSON.
func textOf(v *conclavev1.Value) json.RawMessage {
	switch v := v.GetKind().(type) {
	case *conclavev1.Value_Object:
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

// waits reports whether the former value goes on for now.
func (t *turn) waits() (bool, error) {
	if t.now.Unix() >= t.r.Until {
		return false, nil
	}
	late, complete, err := t.behind()
	return !complete || len(late) > 0, err
}

// glance looks again later whether the former value can end, ever more rarely. Once half of its
// time has passed, those who have not read the new value are named.
func (t *turn) glance() error {
	if t.mount.Engine.Rotation.Stages == nil {
		return t.settled()
	}
	until := time.Unix(t.r.Until, 0)
	late, complete, err := t.behind()
	if err != nil {
		return err
	}
	w, grace := warning{"rotation.waiting", until, 0}, min(graceOf(t.r.Policy), until.Sub(t.written))
	if len(late) > 0 && !t.now.Before(until.Add(-grace/2)) && !slices.Contains(t.r.Warned, w.mark()) {
		t.warned(&w)
		if err := t.tell(w.event, map[string]any{"id": t.r.Id, "stragglers": namesOf(late), "until": until.UTC().Format(time.RFC3339)}); err != nil {
			return err
		}
	}
	left := until.Sub(t.now)
	if !complete && len(late) == 0 {
		return t.plan(until)
	}
	return t.plan(t.now.Add(min(max(glances, (grace-left)/20), left)))
}
