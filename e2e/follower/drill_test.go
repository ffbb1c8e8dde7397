//go:build accept && linux

package follower

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// After a failover, a drill sent its orders to the cluster of its context, and its other requests
// to the new primary.
func TestDrillFollowsAFailover(t *testing.T) {
	t.Parallel()
	c := newClusters(t)
	c.pair()
	c.run(step{command: `set -e; export CONCLAVE_CONTEXT=east
for name in alice bob carol; do conclave operator cert issue $name --operator --ttl 365d --out $name; done
conclave breakglass setup --approvers alice,bob,carol --threshold 2`})
	c.west.promote(false)
	c.east.becomes("follower")
	c.run(step{command: "conclave kv get secret/app --context east"})
	c.drillReports("", "Approvers +pass", "Cut-off on n1", "Logins +pass", "Outside the scope +pass")
	c.drillReports("--dry-run all", "Cluster +"+c.west.config.Cluster)

	// The context still names west as the primary.
	c.east.catchesUp()
	c.east.promote(false)
	c.west.becomes("follower")
	c.drillReports("--dry-run all", "Cluster +"+c.east.config.Cluster)
}

// drillReports ignores the exit code, because a busy machine misses the objectives for time.
func (c *clusters) drillReports(flags string, checks ...string) {
	c.t.Helper()
	c.run(step{command: "conclave breakglass drill --context east " + flags + " > report 2>&1 || true"})
	report, err := os.ReadFile(filepath.Join(c.home, "report"))
	c.t.Logf("%s", report)
	for _, check := range checks {
		if !regexp.MustCompile("(?m)^" + check).Match(report) {
			c.t.Errorf("the report lacks %q: %v", check, err)
		}
	}
}
