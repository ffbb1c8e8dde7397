package inventory

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// manyRecords is the number from which a look at the change feed costs less than a scan.
const manyRecords = 200

// Orphans returns a search for the records below a prefix whose credential is gone, so that a later
// credential at the same path does not inherit them. The feed must report changes below the prefix.
// In an idle namespace, the cost does not grow with the number of secrets.
func (s *Store) Orphans(prefix string) func(*state.View, time.Time) []string {
	return s.orphansExcept(prefix, func(*state.View, string) bool { return false })
}

// keepsMark reports whether the mark of an Item.Key outlasts its credential. A restore can bring
// back a KV secret or a disabled mount, and must then know the values that have leaked.
func (s *Store) keepsMark(v *state.View, key string) bool {
	id, _, _ := strings.Cut(key, "/")
	if id+"/" == corePrefix {
		return false
	}
	m := s.mounts.ByPrefix(v, id+"/")
	return m == nil || IsKV(m)
}

func (s *Store) orphansExcept(prefix string, keeps func(v *state.View, key string) bool) func(*state.View, time.Time) []string {
	var mu sync.Mutex
	clean := map[string]engine.Revision{} // when a namespace with many records last had no orphans
	return func(v *state.View, _ time.Time) (found []string) {
		mu.Lock()
		defer mu.Unlock()
		below, scanned := prefix, 0
		if since, known := clean[v.Namespace()]; known && !s.mayHaveOrphans(v, prefix, since) {
			below += corePrefix // the feed does not report the credentials of domains
		}
		for path := range v.Scan(below, "") {
			scanned++
			if key := path[len(prefix):]; v.RevisionOf(key) == 0 && !keeps(v, key) {
				found = append(found, path)
			}
		}
		if delete(clean, v.Namespace()); len(found) == 0 && (below != prefix || scanned >= manyRecords) {
			clean[v.Namespace()] = v.Revision()
		}
		return found
	}
}

func (s *Store) mayHaveOrphans(v *state.View, prefix string, since engine.Revision) bool {
	events, held := s.feed.Between(since, v.Revision())
	return !held || slices.ContainsFunc(events, func(e state.Event) bool {
		return e.Namespace == v.Namespace() && (e.Purged || strings.HasPrefix(e.Path, prefix))
	})
}
