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
			if scanned++; v.RevisionOf(path[len(prefix):]) == 0 {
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
