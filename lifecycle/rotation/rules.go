package rotation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/schedule"
	"github.com/conclave-secrets/conclave/internal/span"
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

// What makes new values. A policy can also name the type of an engine that has engine.Steps.
const (
	byGenerate = "generate"
	byWebhook  = "webhook"
	byPKI      = "pki"
	byTransit  = "transit"
)

// usualAlerts are the warnings of a policy that names none, in seconds before the time that they
// are about.
var usualAlerts = []uint64{30 * 86400, 7 * 86400, 86400}

// rule is a policy that is ready to be compared with secrets.
type rule struct {
	*conclavev1.RotationPolicy
	// team is the schedule that the rule was made from, nil for a policy.
	team *peerv1.ScheduleRecord
	// wants are the labels that it selects by.
	wants engine.Labels
	// released says that a release up to 0.2.0 stored the policy. It then selects by exact labels,
	// so that an upgrade rotates nothing new.
	released bool
	// sparesDeterministic is that of its RotationTerms.
	sparesDeterministic bool
	// binding is that of its webhook, and suspended says why it may rotate nothing.
	binding, suspended string
	// folder is what the paths begin with if the policy is for all below it.
	folder   string
	below    bool
	schedule *schedule.Schedule
	// broken is why a stored policy cannot be followed, such as a time zone that this node lacks.
	broken error
}

func newRule(p *conclavev1.RotationPolicy) *rule {
	r := &rule{RotationPolicy: p, wants: engine.Labels{Owner: p.Owner, Environment: p.Environment, Sensitivity: p.Sensitivity}}
	if r.folder, r.below = strings.CutSuffix(p.Path, "*"); p.Path == "" {
		r.below = true
	}
	if p.Class != "" {
		if r.wants.Class, r.broken = engine.ClassNamed(p.Class); r.broken != nil {
			r.wants.Class = -1 // no secret has it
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

// selects reports whether the policy is for a secret.
func (r *rule) selects(item *inventory.Item) bool {
	if !r.matches(item) {
		return false
	}
	is := func(want, have string) bool { return want == "" || want == have }
	x := item.Exact
	return !r.released || is(r.Owner, x.Owner) && is(r.Environment, x.Environment) && is(r.Sensitivity, x.Sensitivity)
}

// matches is selects once the policy has been saved by this release.
func (r *rule) matches(item *inventory.Item) bool {
	return (r.below && strings.HasPrefix(item.Path, r.folder) || item.Path == r.Path) && r.wants.Match(item.Labels)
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
// deepest folder, then the one that selects by the most labels. Fallback rules come last.
func (r *rule) compare(other *rule) int {
	single := func(r *rule) int {
		if r.below {
			return 0
		}
		return 1
	}
	if r.Fallback != other.Fallback {
		if r.Fallback {
			return 1
		}
		return -1
	}
	return cmp.Or(cmp.Compare(single(other), single(r)), cmp.Compare(len(other.folder), len(r.folder)), cmp.Compare(other.labels(), r.labels()), strings.Compare(r.Name, other.Name))
}

// prevails says why a rule comes before another.
func (r *rule) prevails(other *rule) string {
	switch {
	case r.Fallback != other.Fallback:
		return "is not a fallback policy"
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
		r := newRule(p)
		if err := r.loadTerms(tx); err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	slices.SortFunc(all, (*rule).compare)
	return all, nil
}

// of returns the rule that counts for a secret, nil without one.
func (all rules) of(item *inventory.Item) *rule {
	for _, r := range all {
		if r.selects(item) {
			return r
		}
	}
	return nil
}

// weakening says how the rule that applies to a secret is weaker than one that selects it by more
// labels, and has lost because of its path.
func (all rules) weakening(item *inventory.Item, applies *rule) string {
	if applies != nil && applies.team != nil { // a schedule weakens nothing
		applies = all.of(item)
	}
	for _, r := range all {
		if applies == nil || r.labels() <= applies.labels() || !r.selects(item) {
			continue
		}
		var lost string
		switch {
		case r.MaxAgeSeconds != 0 && (applies.MaxAgeSeconds == 0 || applies.MaxAgeSeconds > r.MaxAgeSeconds):
			lost = "max_age=" + span.String(seconds(r.MaxAgeSeconds))
		case r.RenewBeforeSeconds > applies.RenewBeforeSeconds && !item.Expires.IsZero():
			lost = "renew_before=" + span.String(seconds(r.RenewBeforeSeconds))
		case r.rotates() && (r.Rotator != applies.Rotator || applies.Paused && !r.Paused):
			lost = "rotator=" + r.Rotator
		default:
			continue
		}
		return fmt.Sprintf("the policy %s overrides %s of the policy %s", applies.Name, lost, r.Name)
	}
	return ""
}

func seconds(n uint64) time.Duration { return time.Duration(n) * time.Second }

func (r *rule) window() time.Duration { return cmp.Or(seconds(r.WindowSeconds), usualWindow) }

// graceOf is how long a policy lets the former value go on at most.
func graceOf(p *conclavev1.RotationPolicy) time.Duration {
	grace := cmp.Or(seconds(p.GraceSeconds), usualGrace)
	return min(grace, cmp.Or(seconds(p.MaxAgeSeconds), grace))
}

// due is when the policy wants a new value at the latest, the zero time for never. A value whose
// validity is short has half of it, or it would be replaced immediately, and the next one too. A
// password of unknown age that can be rotated is due now.
func (r *rule) due(e *engine.Entry) (at time.Time) {
	if e.SelfRenewing || e.Preview {
		return at
	}
	if r.MaxAgeSeconds != 0 && !e.OnlySettings && (!e.Made.IsZero() || e.Can&engine.Rotate != 0) {
		at = madeOf(e).Add(seconds(r.MaxAgeSeconds))
	}
	if r.RenewBeforeSeconds != 0 && e.Made.Before(e.Expires) {
		if renew := e.Expires.Add(-min(seconds(r.RenewBeforeSeconds), lifeOf(e)/2)); at.IsZero() || renew.Before(at) {
			at = renew
		}
	}
	return at
}

// madeOf is 1970 for a value of unknown age.
func madeOf(e *engine.Entry) time.Time {
	if e.Made.IsZero() {
		return time.Unix(0, 0)
	}
	return e.Made
}

// lifeOf is how long a value is valid. It is centuries if nobody knows when that began.
func lifeOf(e *engine.Entry) time.Duration { return max(e.Expires.Sub(e.Starts), 0) }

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
// span would be given immediately. If all are, the last quarter of the span takes their place.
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
	if len(all) == 0 && span >= time.Minute {
		return []time.Duration{(span / 4).Truncate(time.Second)}
	}
	slices.Sort(all)
	return all
}

// rotatorOf returns what rotates a credential on request. The rule may be nil.
func rotatorOf(item *inventory.Item, r *rule) (out Rotator) {
	if r != nil {
		out.Policy, out.Schedule = r.Name, r.team
	}
	if item.Can&engine.Rotate != 0 {
		out.Name = item.Mount.Engine.Type
	} else if out.Obstacle = r.obstacle(item); out.Obstacle == "" {
		out.Name, out.Webhook, out.Role = r.Rotator, r.Webhook, r.GetRole()
	}
	return out
}

// obstacle says why the rotator of a rule cannot rotate a credential, and is empty if it can.
func (r *rule) obstacle(item *inventory.Item) string {
	own := item.Can&engine.Rotate != 0
	switch {
	case item.Deleted:
		return "the secret is deleted"
	case !own && (item.Mount == nil || item.Leased || item.Mount.Engine.Credentials.Values == nil):
		return "Conclave cannot rotate this kind of credential: replace the value manually"
	case item.Class == conclavev1.Class_CLASS_VARIABLES && (r == nil || r.team == nil):
		return item.NotGenerable
	case !r.rotates():
		return "no rotation policy specifies a rotator: replace the value manually"
	case r.team != nil:
		return r.suspended
	case r.suspended != "":
		return "the policy " + r.Name + " is suspended: " + r.suspended
	case own && r.Rotator != item.Mount.Engine.Type:
		return "the secrets engine rotates this credential: its policy must use the " + item.Mount.Engine.Type + " rotator"
	case item.Deterministic && r.sparesDeterministic && r.below:
		return "a rotation changes the results of an HMAC or convergent key: to rotate it automatically, write a policy with path=" + item.Path
	case own, r.Rotator == byWebhook:
		return ""
	case r.GetRole() != "" && item.Class != conclavev1.Class_CLASS_TLS_CERT:
		return "the pki rotator applies only to the class tls-cert"
	case r.GetRole() != "":
		return ""
	case r.Rotator != byGenerate:
		return "the " + r.Rotator + " rotator applies only to a " + r.Rotator + " mount; for a stored secret, use generate or webhook"
	case item.NotGenerable == "" && item.Foreign && !r.namesExactly(item):
		class := engine.ClassName(item.Class)
		return "Conclave did not generate this " + class + ", so other systems or encrypted data may depend on it: " +
			"use a webhook, or a generate policy with path=" + item.Path + " class=" + class
	}
	return item.NotGenerable
}

// namesExactly reports whether a policy declares that a secret can have a random value. For a class
// that usually has an issuer, the path does not suffice.
func (r *rule) namesExactly(item *inventory.Item) bool {
	hasIssuer := item.Class == conclavev1.Class_CLASS_API_KEY || item.Class == conclavev1.Class_CLASS_TOKEN
	return !r.below && (r.Class != "" || !hasIssuer)
}
