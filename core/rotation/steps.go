package rotation

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The steps of a rotation. Each is committed before the next begins, so whoever leads goes on with
// it. What a service is asked for can be asked again, and it knows repetitions by the id.
//
//	create   the new value is made, and kept as the pending one
//	set      the target gets it; from now on it may take either value
//	test     the target is asked whether it takes it; then it is promoted, in the same transaction
//	grace    the former value stays readable until all its readers have the new one, or time is up
//	undo     the target did not take the new value: it gets the present one again
const (
	stepCreate = "create"
	stepSet    = "set"
	stepTest   = "test"
	stepGrace  = "grace"
	stepUndo   = "undo"
)

const (
	plansPrefix = "core/rotation-plans/"
	// glances is the pause between two looks whether all readers have the new value. What they have
	// read reaches the record within that time.
	glances = time.Minute
)

// retries is the backoff of a step that has failed, and of a secret whose rotation has failed.
var retries = backoff.Pauses{First: 20 * time.Second, Max: time.Hour}

// turn is a look at a secret whose rotation goes on, in a transaction of its own.
type turn struct {
	*Store
	*secret
	// notes go on record once the transaction is committed.
	told []event
}

type event struct {
	name   string
	fields []audit.Field
}

func (s *Store) warn(what string, err error) { s.host.Logger().Warn(what, "cause", fault.Detail(err)) }

// open returns a turn, nil while the cluster is held.
func (s *Store) open(tx *state.Tx, at place) (*turn, error) {
	if hold.Of(tx.View) != nil {
		return nil, nil
	}
	x, err := s.find(tx, s.host.Node().Now(), s.mounts.PathOf(tx.View, at.mount)+"/"+at.name)
	if err != nil {
		return nil, err
	}
	return &turn{Store: s, secret: x}, nil
}

// change commits what do changes of a secret and its rotation.
func (s *Store) change(ctx context.Context, at place, do func(*turn) error) error {
	var t *turn
	committed, err := domain.ChangeIn(ctx, s.host, at.namespace, func(tx *state.Tx) (err error) {
		if t, err = s.open(tx, at); t == nil {
			return err
		}
		return do(t)
	})
	if !committed {
		return err
	}
	return t.note()
}

func (t *turn) note() error {
	for _, e := range t.told {
		if err := t.host.Note(e.name, e.fields...); err != nil {
			return err
		}
	}
	return nil
}

// tell puts an event about the secret on record, and brings it to the webhooks that want it.
func (t *turn) tell(name string, more map[string]any) error {
	data := map[string]any{"path": t.path, "owner": t.index.Owner, "environment": t.index.Environment}
	fields := []audit.Field{{Name: "path", Value: t.path}}
	if id := t.tx.View.Namespace(); id != "" {
		fields = append(fields, audit.Field{Name: "namespace_id", Value: id})
	}
	for _, key := range slices.Sorted(maps.Keys(more)) {
		data[key] = more[key]
		if text, ok := more[key].(string); ok {
			fields = append(fields, audit.Field{Name: key, Value: text})
		}
	}
	t.told = append(t.told, event{strings.ReplaceAll(name, ".", "/"), fields})
	return t.webhooks.Raise(t.tx, t.now, name, data)
}

// unplan takes back the next step.
func (t *turn) unplan() {
	if t.r.Id != "" && t.r.Next != 0 {
		engine.Unplan(t.tx.Below(plansPrefix), time.Unix(t.r.Next, 0), t.mount.Prefix+t.name)
	}
}

// plan buffers the record with the time of the next step.
func (t *turn) plan(next time.Time) error {
	t.unplan()
	t.r.Next = next.Unix()
	engine.Plan(t.tx.Below(plansPrefix), next, t.mount.Prefix+t.name)
	return t.keep()
}

// keep buffers the record, or removes it when it says nothing.
func (t *turn) keep() error {
	if proto.Size(t.r) == 0 {
		t.tx.Delete(t.record())
		return nil
	}
	return state.Write(t.tx, t.record(), t.r, 0)
}

// heed gives the warnings that are due, and begins the rotation if the policy says so.
func (t *turn) heed() error {
	all := t.warnings()
	for _, w := range all {
		more := map[string]any{"time": w.about.UTC().Format(time.RFC3339)}
		if t.rule != nil {
			more["policy"] = t.rule.Name
		}
		if err := t.tell(w.event, more); err != nil {
			return err
		}
		t.warned(&w)
	}
	if t.begins() {
		return t.begin(false)
	}
	if len(all) == 0 {
		return nil
	}
	return t.keep()
}

// warned notes that a warning was given. It takes the place of earlier ones of its kind.
func (t *turn) warned(w *warning) {
	t.r.Warned = append(slices.DeleteFunc(t.r.Warned, func(mark string) bool { return strings.HasPrefix(mark, w.event+" ") }), w.mark())
}

// begin starts a rotation by the policy as it is now. A compromised secret gets one for each of its
// accounts.
func (t *turn) begin(compromised bool) error {
	if compromised {
		if t.r.Id != "" {
			return t.hurry()
		}
		t.r.Again = t.accounts - 1
	}
	if t.r.Step == stepGrace {
		return fault.New(fault.Precondition, "the last rotation is in progress until the previous value expires, at %s at the latest; --compromised expires it now",
			time.Unix(t.r.Until, 0).UTC().Format("2006-01-02 15:04 UTC"))
	}
	if t.r.Id != "" {
		return fault.New(fault.Precondition, "a rotation of this secret is in progress; see 'conclave rotation why %s'", t.path)
	}
	t.r.Id, t.r.Step, t.r.Policy, t.r.Compromised = state.NewID(), stepCreate, t.rule.RotationPolicy, compromised
	t.r.Former, t.r.Version, t.r.Until, t.r.Attempts, t.r.Failure = t.index.Version, 0, 0, 0, ""
	t.r.Next = 0 // when a new rotation was allowed after a failure
	if err := t.tell("rotation.begun", map[string]any{"id": t.r.Id, "policy": t.rule.Name}); err != nil {
		return err
	}
	return t.plan(t.now)
}

// hurry lets the rotation that is under way end without grace, and has new ones follow it.
func (t *turn) hurry() error {
	t.r.Compromised, t.r.Again = true, t.accounts
	if t.r.Step == stepGrace {
		t.r.Until = t.now.Unix()
	}
	return t.plan(t.now)
}

// end forgets a rotation. Why says that it has failed; then the next one waits, the longer the more
// have failed.
func (t *turn) end(why string) error {
	t.unplan()
	before := t.r
	t.r = &peerv1.RotationRecord{Paused: before.Paused, Exception: before.Exception, Warned: before.Warned, Failure: why}
	if before.Again > 0 && t.rule.rotates() && (why == "" || t.accounts == 1) { // of a pair, none may be left out
		err := t.begin(true)
		t.r.Again = before.Again - 1
		return cmp.Or(err, t.keep())
	}
	if why != "" {
		t.r.Former, t.r.Failures = before.Former, before.Failures+1
		t.r.Next = t.now.Add(retries.Jittered(int(t.r.Failures))).Unix()
	}
	return t.keep()
}

// await has the next step wait for a change at a target.
func (t *turn) await(intent string) error {
	t.r.Step, t.r.Intent, t.r.Attempts = stepSet, intent, 0
	return t.settled()
}

// settled ends the rotation once the target has the new value.
func (t *turn) settled() error {
	if t.r.Step == stepUndo { // see withdrawn
		if err := t.tell("rotation.failed", map[string]any{"id": t.r.Id, "step": stepSet, "reason": t.r.Failure}); err != nil {
			return err
		}
		return t.end(t.r.Failure)
	}
	if t.tx.View.RevisionOf(t.r.Intent) == 0 && t.r.Attempts > 0 {
		if err := t.tell("rotation.finished", map[string]any{"id": t.r.Id}); err != nil {
			return err
		}
		return t.end("")
	}
	t.r.Attempts++
	return t.plan(t.now.Add(backoff.Pauses{First: 2 * time.Second, Max: glances}.After(int(t.r.Attempts))))
}

// withdrawn fails the rotation that waits for an intent. Without it, the intent's absence would
// look like a success.
func withdrawn(tx *state.Tx, mountPrefix, intent, why string) error {
	reader := tx.View.Begin(false)
	for path := range tx.View.Scan(statesPrefix+mountPrefix, "") {
		r, err := state.Read(reader, path, new(peerv1.RotationRecord))
		if err != nil {
			return err
		}
		if r.Intent == intent {
			tx.Guard(path)
			r.Step, r.Failure = stepUndo, why
			return state.Write(tx, path, r, 0)
		}
	}
	return nil
}

// isRefusal reports whether a step would fail again.
func isRefusal(err error) bool {
	return fault.Is(err, fault.Precondition) || fault.Is(err, fault.Invalid) || fault.Is(err, fault.NotFound)
}

// stumble notes that a step has failed. Services that refuse one get the present value back. By
// then nobody can refuse the end of the former value.
func (t *turn) stumble(why error) error {
	text, refused := fault.From(why).Msg, isRefusal(why)
	if refused && t.r.Policy.Rotator == byWebhook {
		text = "step " + t.r.Step + ": " + text
		if t.r.Step == stepUndo {
			text += "; the step is retried until a webhook named " + t.r.Policy.Webhook + " accepts it"
		}
	}
	first := t.r.Failure == ""
	t.r.Attempts++
	t.r.Failure = text
	if first {
		if err := t.tell("rotation.failed", map[string]any{"id": t.r.Id, "step": t.r.Step, "reason": text}); err != nil {
			return err
		}
	}
	switch {
	case t.r.Step == stepCreate && refused:
		return t.end(text)
	case (t.r.Step == stepSet || t.r.Step == stepTest) && refused:
		t.r.Step, t.r.Attempts = stepUndo, 0
		return t.plan(t.now)
	case t.r.Step == stepGrace && refused:
		return t.retire()
	}
	return t.plan(t.now.Add(retries.Jittered(int(t.r.Attempts))))
}

// take goes on after a step has succeeded. The answer is a value that a service has made.
func (t *turn) take(answer *conclavev1.Value) error {
	stages, call := t.mount.Engine.Rotation.Stages, t.call()
	t.r.Attempts = 0
	switch t.r.Step {
	case stepCreate:
		if answer == nil {
			return t.stumble(fault.New(fault.Precondition, `there is no new value: the service must respond to the create step with {"pending": `+
				"VALUE}, or the secret needs a class whose values can be generated, such as password"))
		}
		if err := stages.Propose(call, answer); err != nil {
			return t.stumble(err)
		}
		if t.r.Policy.Rotator == byGenerate {
			return t.promote()
		}
		t.r.Step = stepSet
	case stepSet:
		t.r.Step = stepTest
	case stepTest:
		return t.promote()
	case stepUndo:
		if err := stages.Propose(call, nil); err != nil {
			return err
		}
		return t.end(t.r.Failure)
	case stepGrace:
		return t.retire()
	}
	return t.plan(t.now)
}

// promote makes the pending value the current one, unless somebody has written another meanwhile.
func (t *turn) promote() error {
	if t.index.Version != t.r.Former {
		t.r.Failure, t.r.Step = "another value was written during the rotation", stepUndo
		if t.r.Policy.Rotator == byGenerate {
			return t.take(nil)
		}
		return t.plan(t.now)
	}
	var err error
	if t.r.Version, err = t.mount.Engine.Rotation.Stages.Promote(t.call(), t.nextExpiry()); err != nil {
		return err
	}
	promoted, err := t.find(t.tx, t.now, t.path)
	if err != nil {
		return err
	}
	t.r.Step, t.r.Failure, t.r.Until = stepGrace, "", t.now.Unix()
	if !t.r.Compromised {
		t.r.Until = t.now.Add(graceOf(t.r.Policy)).Unix()
		if next := promoted.planned(); next.After(t.now) { // none begins during a grace
			t.r.Until = min(t.r.Until, next.Unix())
		}
	}
	if err := t.tell("rotation.promoted", map[string]any{"id": t.r.Id, "version": strconv.FormatUint(uint64(t.r.Version), 10)}); err != nil {
		return err
	}
	return t.plan(t.now.Add(min(glances, time.Unix(t.r.Until, 0).Sub(t.now))))
}

// nextExpiry lets the new value live as long as the present one, if the policy renews by expiry:
// with the same expiry it would be due again and again, and then never. Otherwise it is 0.
func (t *turn) nextExpiry() int64 {
	life := t.index.Expires - t.written.Unix()
	if t.r.Policy.RenewBeforeSeconds == 0 || life <= 0 {
		return 0
	}
	return t.now.Unix() + life
}

// behind are the programs that have read the secret and do not have the new version yet. People are
// not waited for, nor programs whose version an earlier rotation has ended. Complete says that
// there are no others: of too many readers the silent ones are forgotten first, and without any
// reader nobody knows how the value has reached its users.
func (t *turn) behind() (all []readers.Reader, complete bool, err error) {
	oldest := uint32(0)
	if t.r.Former > 1 {
		if _, err := t.mount.Engine.Rotation.Stages.Value(t.call(), t.r.Former-1); isRefusal(err) {
			oldest = t.r.Former
		}
	}
	known, err := t.readers.Of(t.tx.View, t.mount.Prefix, t.name)
	for _, r := range known {
		if r.Kind == readers.Person || r.Version < oldest && !r.Confirms {
			continue
		}
		complete = len(known) < readers.Most
		if r.Version < t.r.Version {
			all = append(all, r)
		}
	}
	return all, complete, err
}

func namesOf(all []readers.Reader) string {
	names := make([]string, len(all))
	for i, r := range all {
		names[i] = r.Kind + " " + r.Name + " (" + r.ID + "), last seen " + r.Last.UTC().Format("2006-01-02 15:04 UTC")
	}
	return strings.Join(names, "; ")
}

// retire ends the former value.
func (t *turn) retire() error {
	late, _, err := t.behind()
	if err != nil {
		return err
	}
	if err := t.mount.Engine.Rotation.Stages.End(t.call(), t.r.Former); err != nil {
		return err
	}
	more := map[string]any{"id": t.r.Id, "version": strconv.FormatUint(uint64(t.r.Version), 10)}
	if len(late) > 0 {
		more["stragglers"] = namesOf(late)
		if err := t.tell("rotation.stragglers", more); err != nil {
			return err
		}
	}
	if err := t.tell("rotation.finished", more); err != nil {
		return err
	}
	return t.end("")
}
