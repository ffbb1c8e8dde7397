package secretsync

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// takeOversPrefix has the consent of a sync, by its name. It is not part of the sync's record,
	// which every change reads.
	takeOversPrefix = "core/sync-take-overs/"
	// maxTakenOver keeps that record below 1 MiB.
	maxTakenOver = 50_000
)

// consent is the set of originals that a confirmed plan has shown. It is nil for a sync without a
// take-over.
type consent map[string]bool

// consentKey includes the version, so an original that is imported again needs a new plan.
func consentKey(r copies.Record) string { return copies.Digest(r.ID, r.RemoteVersion)[:16] }

func (c consent) covers(r copies.Record) bool { return c[consentKey(r)] }

func (c consent) encode() string { return strings.Join(slices.Sorted(maps.Keys(c)), " ") }

// token is the take_over of a plan.
func (c consent) token() string { return copies.Digest(c.encode()) }

func loadConsent(tx *state.Tx, name string) (consent, error) {
	r, found, err := tx.Get(takeOversPrefix + name)
	if !found || err != nil {
		return nil, err
	}
	c := consent{}
	for key := range strings.FieldsSeq(string(r.Value)) {
		c[key] = true
	}
	return c, nil
}

// mayTakeOver reports whether the plan that is being made, or a confirmed one, has an original.
func (y Sync) mayTakeOver(r copies.Record) bool { return y.previewing || y.consent.covers(r) }

// inStore reports whether a copy exists at the location of the sync.
func (y Sync) inStore(r copies.Record) bool {
	return r.Exists && r.Store == y.Settings.Destination.Store && strings.EqualFold(r.Location, y.Location())
}

// offered returns the originals of these secrets that the sync has not taken over yet.
func (c *scope) offered(names []string) (consent, error) {
	all := consent{}
	for _, name := range names {
		records, err := copies.RecordsOf(c.tx, c.Mount+name)
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			if c.inStore(r) && r.Owner != c.Owner && cmp.Or(r.Sync, c.Name) == c.Name {
				all[consentKey(r)] = true
			}
		}
	}
	if len(all) > maxTakenOver {
		return nil, invalid("a sync can take over at most %d originals; add a sync for each directory", maxTakenOver)
	}
	return all, nil
}

// confirmTakeOver stores the originals of the selected secrets, if they are those of the plan.
func (c *scope) confirmTakeOver(tx *state.Tx, selected []string) error {
	shown, err := c.offered(selected)
	if err != nil {
		return err
	}
	if shown.token() != c.Settings.TakeOver {
		return fault.New(fault.Precondition, "the originals have changed since the plan; run 'conclave sync create' with --take-over again")
	}
	tx.Put(takeOversPrefix+c.Name, &engine.Record{Value: []byte(shown.encode())})
	return nil
}

// holdBack keeps a sync with a take-over from creating a second copy next to an original that no
// plan has shown. The sync would appear current while the original's readers get no updates.
func (y Sync) holdBack(tasks []*task, records []copies.Record) []*task {
	if y.consent == nil {
		return tasks
	}
	slot := func(r copies.Record) string {
		if y.Settings.PerField {
			return r.Field
		}
		return ""
	}
	unplanned := map[string]string{}
	for _, r := range records {
		if r.Sync == "" && r.Owner != y.Owner && y.inStore(r) && !y.mayTakeOver(r) {
			unplanned[slot(r)] = r.Name
		}
	}
	for _, t := range tasks {
		if name := cmp.Or(unplanned[slot(t.Record)], unplanned[""]); name != "" && t.value != nil && !t.Exists {
			t.verdict = &verdict{copies.Conflict, "no plan has shown the original " + name + "; run 'conclave sync create' with --take-over"}
		}
	}
	return tasks
}
