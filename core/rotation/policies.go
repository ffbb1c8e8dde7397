package rotation

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/password"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/schedule"
)

const (
	policiesPrefix = "core/rotation-policies/"
	// maxPolicies bounds what is compared with each secret.
	maxPolicies = 500
	maxAlerts   = 10
	day         = 24 * time.Hour
	usualGrace  = day
	usualWindow = time.Hour
)

// What makes new values.
const (
	byGenerate = "generate"
	byWebhook  = "webhook"
	byDatabase = "database"
)

// usualAlerts are the warnings of a policy that names none, in seconds before the time that they
// are about.
var usualAlerts = []uint64{30 * 86400, 7 * 86400, 86400}

// rule is a policy that is ready to be compared with secrets.
type rule struct {
	*conclavev1.RotationPolicy
	class conclavev1.Class
	// folder is what the paths begin with if the policy is for all below it.
	folder   string
	below    bool
	schedule *schedule.Schedule
	// broken is why a stored policy cannot be followed, such as a time zone that this node lacks.
	broken error
}

func newRule(p *conclavev1.RotationPolicy) *rule {
	r := &rule{RotationPolicy: p}
	if r.folder, r.below = strings.CutSuffix(p.Path, "*"); p.Path == "" {
		r.below = true
	}
	if p.Class != "" {
		if r.class, r.broken = engine.ClassNamed(p.Class); r.broken != nil {
			r.class = -1 // no secret has it
			return r
		}
	}
	if p.Schedule != "" {
		r.schedule, r.broken = schedule.Parse(p.Schedule)
	}
	return r
}

// rotates reports whether there is a rule, and it says what makes new values.
func (r *rule) rotates() bool { return r != nil && r.Rotator != "" }

// fits reports whether there is a rule whose rotator can give a secret a new value.
func (r *rule) fits(m *mount.Mount, x *engine.Index) bool {
	switch {
	case !r.rotates() || m.Engine.Rotation == nil || x.Gone:
		return false
	case m.Engine.Rotation.Stages == nil:
		return r.Rotator == byDatabase
	}
	return r.Rotator == byWebhook || r.Rotator == byGenerate && m.Engine.Rotation.Stages.Generates(conclavev1.Class(x.Class))
}

// selects reports whether the policy is for a secret.
func (r *rule) selects(path string, x *engine.Index) bool {
	return (r.below && strings.HasPrefix(path, r.folder) || path == r.Path) && (r.class == 0 || int32(r.class) == x.Class) &&
		(r.Owner == "" || r.Owner == x.Owner) && (r.Environment == "" || r.Environment == x.Environment) && (r.Sensitivity == "" || r.Sensitivity == x.Sensitivity)
}

// labels are how many fields besides the path select.
func (r *rule) labels() (n int) {
	for _, field := range []string{r.Class, r.Owner, r.Environment, r.Sensitivity} {
		if field != "" {
			n++
		}
	}
	return n
}

// compare puts the more specific rule first: the one for a single path, then the one for the
// deepest folder, then the one that selects by the most labels.
func (r *rule) compare(other *rule) int {
	single := func(r *rule) int {
		if r.below {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(single(other), single(r)), cmp.Compare(len(other.folder), len(r.folder)), cmp.Compare(other.labels(), r.labels()), strings.Compare(r.Name, other.Name))
}

// prevails says why a rule comes before another.
func (r *rule) prevails(other *rule) string {
	switch {
	case r.below != other.below:
		return "matches this exact path"
	case len(r.folder) != len(other.folder):
		return "matches a deeper directory"
	case r.labels() != other.labels():
		return "matches more labels"
	}
	return "is equally specific and sorts first by name"
}

// rules are those of a namespace, the most specific first.
type rules []*rule

func loadRules(tx *state.Tx) (all rules, err error) {
	for path := range tx.View.Scan(policiesPrefix, "") {
		p, err := state.Read(tx, path, new(conclavev1.RotationPolicy))
		if err != nil {
			return nil, err
		}
		all = append(all, newRule(p))
	}
	slices.SortFunc(all, (*rule).compare)
	return all, nil
}

// of returns the rule that counts for a secret, nil without one.
func (all rules) of(path string, x *engine.Index) *rule {
	for _, r := range all {
		if r.selects(path, x) {
			return r
		}
	}
	return nil
}

func seconds(n uint64) time.Duration { return time.Duration(n) * time.Second }

func (r *rule) window() time.Duration { return cmp.Or(seconds(r.WindowSeconds), usualWindow) }

// graceOf is how long a policy lets the former value go on at most.
func graceOf(p *conclavev1.RotationPolicy) time.Duration {
	grace := cmp.Or(seconds(p.GraceSeconds), usualGrace)
	return min(grace, cmp.Or(seconds(p.MaxAgeSeconds), grace))
}

// due is when the policy wants a new value at the latest, the zero time for never. Expires is when
// the present one does, in Unix seconds. One that was made shortly before that has half of its
// life, or it would be replaced at once, and the next one, too.
func (r *rule) due(written time.Time, expires int64) (at time.Time) {
	if r.MaxAgeSeconds != 0 {
		at = written.Add(seconds(r.MaxAgeSeconds))
	}
	end := time.Unix(expires, 0)
	if r.RenewBeforeSeconds != 0 && expires != 0 && written.Before(end) {
		if renew := end.Add(-min(seconds(r.RenewBeforeSeconds), end.Sub(written)/2)); at.IsZero() || renew.Before(at) {
			at = renew
		}
	}
	return at
}

// begins reports whether a rotation that is due then begins now. With a schedule that is the last
// time before it is due, so that no value gets older than it may. There is one rotation for each
// time.
func (r *rule) begins(written, due, now time.Time) bool {
	switch {
	case due.IsZero() || r.broken != nil:
		return false
	case r.schedule == nil:
		return !now.Before(due)
	}
	return r.schedule.Open(now, r.window()) && !r.schedule.Next(written).After(now) && r.schedule.Next(now).After(due)
}

// planned is the first moment from now on at which begins is true, the zero time for never.
func (r *rule) planned(written, due, now time.Time) time.Time {
	switch {
	case due.IsZero() || r.broken != nil:
		return time.Time{}
	case r.begins(written, due, now):
		return now
	case r.schedule == nil:
		return due
	}
	return r.schedule.Last(r.schedule.Next(now), due)
}

// alerts are the warnings about something that comes at the end of a span. Those longer than the
// span would be given at once.
func (r *rule) alerts(span time.Duration) (all []time.Duration) {
	given := usualAlerts
	if r != nil && len(r.AlertsSeconds) > 0 {
		given = r.AlertsSeconds
	}
	for _, a := range given {
		if seconds(a) < span {
			all = append(all, seconds(a))
		}
	}
	slices.Sort(all)
	return all
}

func checkPolicy(tx *state.Tx, p *conclavev1.RotationPolicy) error {
	if err := engine.CheckName("the name of a rotation policy", p.Name); err != nil {
		return err
	}
	if p.Path = strings.TrimPrefix(p.Path, "/"); strings.HasSuffix(p.Path, "/") {
		p.Path += "*"
	}
	if path := strings.TrimSuffix(p.Path, "/*"); path != "" && path != "*" {
		if err := engine.CheckPath(path); err != nil {
			return err
		}
		if strings.Contains(path, "*") {
			return fault.New(fault.Invalid, `"*" is allowed only as the last segment of a rotation policy path`)
		}
	}
	if err := newRule(p).broken; err != nil {
		return err
	}
	for _, n := range append([]uint64{p.MaxAgeSeconds, p.RenewBeforeSeconds, p.WindowSeconds, p.GraceSeconds}, p.AlertsSeconds...) {
		if n > engine.Century {
			return fault.New(fault.Invalid, "durations in a rotation policy are in seconds and must be at most 100 years")
		}
	}
	switch {
	case p.MaxAgeSeconds == 0 && p.RenewBeforeSeconds == 0:
		return fault.New(fault.Invalid, "a rotation policy requires max_age, such as 90d, or renew_before, such as 30d, or both")
	case p.MaxAgeSeconds != 0 && seconds(p.MaxAgeSeconds) < 15*time.Minute:
		return fault.New(fault.Invalid, "max_age must be at least 15m; a number without a unit means seconds, so write days as 90d")
	case p.WindowSeconds != 0 && p.Schedule == "":
		return fault.New(fault.Invalid, "window requires a schedule: it limits how long after a scheduled time a rotation can start")
	case len(p.AlertsSeconds) > maxAlerts:
		return fault.New(fault.Invalid, "a rotation policy can have at most %d alerts", maxAlerts)
	case !slices.Contains([]string{"", byGenerate, byWebhook, byDatabase}, p.Rotator):
		return fault.New(fault.Invalid, "rotator must be generate, webhook or database; omit it for manual rotation with warnings")
	case (p.Rotator == byWebhook) != (p.Webhook != ""):
		return fault.New(fault.Invalid, "the webhook field is required for the webhook rotator and not allowed for others; see 'conclave webhook list'")
	case p.Rotator == byWebhook && p.Path == "":
		return fault.New(fault.Invalid, "the webhook rotator requires a path, such as secret/team/*: the service receives secret values, and anyone who can change labels below that path controls which ones")
	case p.MaxAgeSeconds != 0 && p.GraceSeconds > p.MaxAgeSeconds:
		return fault.New(fault.Invalid, "grace cannot exceed max_age: the previous value expires when the next rotation starts")
	case p.PasswordPolicy != "" && p.Rotator != byGenerate && p.Rotator != byWebhook:
		return fault.New(fault.Invalid, "password_policy applies only to the generate and webhook rotators")
	}
	if p.PasswordPolicy != "" {
		_, err := password.In(tx)(p.PasswordPolicy)
		return err
	}
	return nil
}

var errNoPolicy = fault.New(fault.NotFound, "there is no such rotation policy; see 'conclave rotation policy'")

func readPolicy(_ context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationPolicy, error) {
	p, err := state.Read(state.Whole(call.Tx), policiesPrefix+call.Path, new(conclavev1.RotationPolicy))
	if err == nil && p.Name == "" {
		err = errNoPolicy
	}
	return p, err
}

func writePolicy(_ context.Context, call *engine.Call, in *conclavev1.RotationPolicy) (*conclavev1.RotationEmpty, error) {
	tx := state.Whole(call.Tx)
	p, err := state.Read(tx, policiesPrefix+call.Path, new(conclavev1.RotationPolicy))
	if err != nil {
		return nil, err
	}
	if p.Name == "" && tx.View.Count(policiesPrefix) >= maxPolicies {
		return nil, fault.New(fault.Exhausted, "a namespace can have at most %d rotation policies", maxPolicies)
	}
	engine.Update(p, in)
	p.Name = call.Path
	if err := checkPolicy(tx, p); err != nil {
		return nil, err
	}
	if in.Webhook != "" {
		if err := webhook.Check(tx, in.Webhook); err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "%s", fault.From(err).Msg)
		}
	}
	return new(conclavev1.RotationEmpty), state.Write(tx, policiesPrefix+call.Path, p, 0)
}

func deletePolicy(_ context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationEmpty, error) {
	tx := state.Whole(call.Tx)
	if tx.View.RevisionOf(policiesPrefix+call.Path) == 0 {
		return nil, errNoPolicy
	}
	tx.Delete(policiesPrefix + call.Path)
	return new(conclavev1.RotationEmpty), nil
}

func listPolicies(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(state.Whole(call.Tx).Below(policiesPrefix), "", in.After)), nil
}
