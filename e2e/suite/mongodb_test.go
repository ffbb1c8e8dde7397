//go:build accept && linux

package suite

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Two cold builds can differ by more than the driver costs, so this adds the driver to one.
func TestCostOfTheMongoDBDriver(t *testing.T) {
	testsize.Bench(t)
	with, without := filepath.Join(t.TempDir(), "conclave"), filepath.Join(t.TempDir(), "conclave")
	const link = "rm bin/conclave && make build"
	seconds := cpuSeconds(t, "HEAD",
		`sed -i 's/, mongodb.Driver()//; /database\/mongodb"/d' engine/database/database.go && ! go list -deps ./cmd/conclave | grep mongo`,
		"make build", link, link, link,
		fmt.Sprintf("cp bin/conclave %q && git checkout -q .", without),
		"make --eval 'driver: ; go build ./engine/database/mongodb' driver",
		"make build", link, link, link,
		fmt.Sprintf("cp bin/conclave %q", with))
	cold, compiling, linking := seconds[1], seconds[6], max(load.Median(seconds[8:11])-load.Median(seconds[2:5]), 0)
	harness.Figure(t, "user and system CPU in a fresh clone of HEAD: one `make build` without the driver and with an empty cache, then the packages that the driver adds, "+
		"and the difference of the link times (medians of 3)", "at most 5%",
		"the driver adds %.1f%% to a cold build of %.0f s: %.1f s to compile, %.1f s to link", 100*(compiling+linking)/cold, cold, compiling, linking)
	now, before := startTimes(t, [2][]string{{with, "version"}, {without, "version"}})
	harness.Figure(t, fmt.Sprintf("user and system CPU of `conclave version`, with and without the driver in turns; medians of %d runs", turns), "at most 5%",
		"the driver adds %.1f%% to the start: %.2f ms against %.2f ms", 100*(now/before-1), now, before)
}
