package collect

import (
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
)

// activitySearchTime bounds the audit searches for entities without a recent token.
const activitySearchTime = 20 * time.Second

// entity has the latest time at which the state shows an entity as active, in Unix seconds.
type entity struct {
	*peerv1.EntityRecord
	id     string
	active int64
}

func entitiesOf(v *state.View) (all []entity, err error) {
	tx, active := v.Begin(false), map[string]int64{}
	for at := range v.Scan(token.Prefix, "") {
		t, err := state.Read(tx, at, new(peerv1.TokenRecord))
		if err != nil {
			return nil, err
		}
		active[t.EntityId] = max(active[t.EntityId], t.Created, t.Renewed)
	}
	for at := range v.Scan(identity.EntitiesPrefix, "") {
		r, err := state.Read(tx, at, new(peerv1.EntityRecord))
		if err != nil {
			return nil, err
		}
		e := entity{EntityRecord: r, id: path.Base(at), active: active[path.Base(at)]}
		for _, alias := range r.Aliases {
			e.active = max(e.active, alias.Heard)
		}
		all = append(all, e)
	}
	slices.SortFunc(all, func(a, b entity) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

func (it *item) checkEntities() int {
	t := it.table("entities", "Entities", "namespace", "entity", "created", "disabled", "known_activity", "activity_is", "id", "person")
	searchUntil := time.Now().Add(activitySearchTime)
	for _, namespace := range it.namespaces() {
		it.checkActivity(namespace, t, searchUntil)
	}
	return t.Len()
}

// checkActivity finds inactive entities. The cluster stores no time of the last login, so it looks
// at their tokens, and then at the audit logs.
func (it *item) checkActivity(namespace string, t *evidencepack.Table, searchUntil time.Time) {
	if !it.permitted(namespace, policy.List, "identity/entity/id") {
		return
	}
	all, err := viewOnce(it, "entities", namespace, entitiesOf)
	it.failed(namespace, "the entities", err)
	limit, unknown := it.want.MaxInactiveSeconds, 0
	rows := make([][]string, len(all))
	add := func(i int, last int64) {
		e, meaning := all[i], "the last request"
		if last == 0 {
			meaning = "a login or renewal; later requests are not verified"
		}
		rows[i] = []string{namespace, e.Name, unixStamp(e.Created), yesNo(e.Disabled), unixStamp(max(e.active, last)), meaning, e.id, it.nameOf(namespace, e.id)}
	}
	for i, e := range all {
		add(i, 0)
		if !e.Disabled && it.olderThan(time.Unix(max(e.Created, e.active), 0), limit) {
			switch last, complete := it.lastRequest(namespace, e.id, it.Now.Add(-seconds(limit)), searchUntil); {
			case last != 0:
				add(i, last)
			case complete:
				it.violation(namespace, "entity:"+e.Name, "It is enabled, but has made no request within "+duration(limit)+".", "write identity/entity/id/"+e.id+" disabled=true")
			default:
				unknown++
			}
		}
	}
	// Auditors look for requests of leavers. No result depends on those, so they get the time that
	// is left.
	for i, e := range all {
		if e.Disabled && it.Caller.May(policy.Read|policy.Sudo, path.Join(namespace, "sys/audit-search"), it.Now) {
			last, _ := it.lastRequest(namespace, e.id, it.Since, searchUntil)
			add(i, last)
		}
		t.Add(rows[i]...)
	}
	if unknown > 0 {
		it.gap(namespace, "The audit logs could not be searched completely for %d of the entities that have no recent token.", unknown)
	}
}

// lastRequest returns the time of an entity's last request since a time, or 0.
func (it *item) lastRequest(namespace, id string, since, searchUntil time.Time) (last int64, complete bool) {
	if time.Now().After(searchUntil) {
		return 0, false
	}
	q := &conclavev1.AuditSearchRequest{By: id, Since: timestamppb.New(since), Limit: 1, AllNamespaces: true}
	found := read[*conclavev1.AuditSearchResponse](it, namespace, "sys/audit-search", q)
	if len(found.GetEntries()) > 0 {
		return found.Entries[0].Time.Seconds, true
	}
	return 0, found != nil && len(found.Gaps) == 0 && found.NextUntil == nil && found.NamespacesLeftOut == 0
}
