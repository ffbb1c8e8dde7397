package findings

import (
	"path"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// closesLeak reports whether the replacement of a value is enough for a finding. Anybody who knows
// a value can store and replace a copy, so it also matters who owns the secret and who wrote the
// value.
func (c *change) closesLeak(f *finding, source *peerv1.FindingSourceRecord, item *inventory.Item, values []stored, m, earlier *match) bool {
	if item.Kind != engine.KindSecret || m.Version == 0 {
		return item.Kind == engine.KindStaticAccount
	}
	call := callTo(c.tx.View, c.now, item)
	own := speaksFor(call.DirectoryLabels(), source)
	if status := c.statusOf(item, m); own && status.Retired {
		isProven := status.Validity == inventory.ProvenRevoked && wasSeenAccepted(c.tx.View, item, call, m)
		return wasDead(m, earlier) || isProven || status.Validity == inventory.StatedRevoked
	}
	var first uint32
	for _, v := range values {
		if v.version != 0 && v.matches(f) {
			first = v.version
		}
	}
	isKept := func(n uint32) bool { return slices.ContainsFunc(values, func(v stored) bool { return v.version == n }) }
	if first == 0 || !isKept(m.Version+1) {
		return wasDead(m, earlier)
	}
	o, err := observe(item, call)
	switch next := o.versions[m.Version+1]; {
	case err != nil || !next.Rotated:
		return false
	case own && !next.Generated:
		return true
	case !isKept(first - 1): // the rotation may have copied the value from there
		return first > 1 && wasDead(m, earlier)
	}
	return o.versions[first].Generated && !item.IssuedElsewhere
}

// statusOf returns an unknown status if a record cannot be read.
func (c *change) statusOf(item *inventory.Item, m *match) inventory.ValueStatus {
	status, _ := inventory.StatusOf(c.tx.View.Begin(false), c.now, item, m.Version, m.Field)
	return status
}

// wasSeenAccepted reports whether a worker has seen the issuer accept a value. Every issuer rejects
// the value of another one, which a developer could have stored.
func wasSeenAccepted(v *state.View, item *inventory.Item, call *engine.Call, m *match) bool {
	schedule, err := inventory.ScheduleOf(v.Begin(false), item)
	if err != nil {
		return false
	}
	o, err := observe(item, call)
	if err != nil {
		return false
	}
	// A later version that a worker has replaced may have been written during that rotation.
	isReplacedFirstValue := m.Version == 1 && o.versions[2].ByWorker
	return o.versions[m.Version].ByWorker || m.Version == schedule.GetProof().GetVersion() || isReplacedFirstValue
}

// followMoves applies the result for a scheduled secret to the literal that "env rotate" has left
// in the history of its environment.
func (c *change) followMoves(all []*match) {
	for _, m := range all {
		if m.Live || m.ValidElsewhere || c.tx.View.RevisionOf(state.SchedulesPrefix+m.Key) == 0 {
			continue
		}
		for _, origin := range all {
			if !origin.Live && origin.Key == path.Dir(m.Key)+"/"+reference.Config {
				origin.ValidElsewhere = false
			}
		}
	}
}

// wasDead preserves a result whose evidence was destroyed.
func wasDead(m, earlier *match) bool {
	return earlier != nil && earlier.Version == m.Version && !earlier.ValidElsewhere && (!earlier.Live || earlier.Lingers)
}

// speaksFor reports whether a directory belongs to the team that owns a source, and to the source's
// environment if its name has one. The labels of a secret would not do, because its writer sets
// them.
func speaksFor(d engine.Directory, source *peerv1.FindingSourceRecord) bool {
	if parts := strings.SplitN(source.Source.Name, "_", 3); len(parts) == 3 && parts[0] == d.Owner && parts[1] != d.Environment {
		return false
	}
	owner := ownerLabel(source)
	return d.OfTeam && (owner == d.Owner || owner == teams.RoleName(d.Owner, d.Environment, teams.Admin))
}

func callTo(v *state.View, now time.Time, item *inventory.Item) *engine.Call {
	call := item.Mount.Call(v.Begin(false), now)
	call.Path = item.Name
	return call
}

// wasLiveAfter reports whether a KV secret is known to have had the value after a time.
func (w *viewer) wasLiveAfter(m *match, t time.Time) bool {
	item, err := w.Inventory.FindKey(w.view.Begin(false), w.now, m.Key)
	if err != nil || item == nil || item.Kind != engine.KindSecret || m.Version == 0 {
		return false
	}
	o, err := observe(item, callTo(w.view, w.now, item))
	return err == nil && o.versions[m.Version+1].Created.After(t)
}

type observer struct {
	engine.Tx
	held       []engine.Held
	versions   map[uint32]exposure.Provenance
	rejectedBy string
	logins     []*account
}

var _ exposure.Observer = (*observer)(nil)

func (o *observer) ObserveVersion(n uint32, p exposure.Provenance) { o.versions[n] = p }
func (o *observer) ObserveRejection(accounts string)               { o.rejectedBy = accounts }

func (o *observer) ObserveLogin(connection, user string) {
	a, _ := codec.AccountIn(strings.NewReplacer("{{", "", "}}", "").Replace(connection))
	a.User = user
	o.logins = withAccounts(o.logins, []*account{logins.AccountOn("", a)})
}

func observe(item *inventory.Item, call *engine.Call) (o *observer, err error) {
	o = &observer{Tx: call.Tx, versions: map[uint32]exposure.Provenance{}}
	call.Tx = o
	o.held, err = guard.Findings.Readers(item.Mount.Engine.Credentials).Held(call)
	return o, err
}
