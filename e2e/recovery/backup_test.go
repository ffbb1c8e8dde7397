//go:build accept && linux

package recovery

import (
	"os"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/tests3"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Each loss of docs/operate/backup-and-restore.md happens, and the commands of its section undo it.
func TestBackupPage(t *testing.T) {
	t.Parallel()
	nodes := harness.Options{Nodes: testsize.Rounds(3, 1)}
	afterSaving := func(script string) func(*testing.T, *world) {
		return func(_ *testing.T, w *world) { w.run(saveSnapshot + "\n" + script) }
	}
	const page = "operate/backup-and-restore.md"
	sections := sectionsOf(testguide.Document(t, page))
	toNewCluster := &sections[len(sections)-1]
	toNewCluster.steps = append(toNewCluster.steps, guideSteps(t, "", replayAndConfirm)[1:]...) // the restore has replayed the log
	followPage(t, page, sections, map[string][]procedure{
		"Scheduled snapshots":      {{options: nodes, fail: startBucket, restartBefore: "snapshot list"}},
		"Quick start":              {{options: nodes, fail: func(*testing.T, *world) {}, restartBefore: "snapshot verify"}},
		"Restore one secret":       {{options: nodes, fail: afterSaving("conclave kv metadata purge secret/app/db --yes"), restartBefore: "kv restore"}},
		"Restore many secrets":     {{options: nodes, fail: afterSaving("conclave mount disable secret --yes"), restartBefore: "--yes"}},
		"Restore to a new cluster": {{options: nodes, fail: replaceCluster, restartBefore: "operator confirm"}},
	})
}

func startBucket(t *testing.T, w *world) {
	w.export("STORE", storeFlags(t, tests3.Start(t, tests3.Settings{})))
}

const saveSnapshot = `conclave operator snapshot save "$DIR/monday.archive"`

// replaceCluster leaves an empty cluster, and of the old one a snapshot, the shares and a copy of
// one audit log.
func replaceCluster(t *testing.T, w *world) {
	loseDisks(t, w)
	w.run(`mv "$DIR/shares" "$DIR/old-shares"`)
	w.Shares = nil
	initialize(t, w.Cluster, nil)
}

// loseDisks leaves uninitialized nodes, a snapshot, the shares and a copy of one audit log.
func loseDisks(t *testing.T, w *world) {
	w.run(saveSnapshot)
	stopAll(t, w)
	w.run(`mkdir "$DIR/old-audit" && mv "$DIR/n1/audit" "$DIR/old-audit/n1" && rm -r "$HOME/.config/conclave"`)
	destroy(t, w.Nodes...)
	for _, n := range w.Nodes {
		if err := os.Mkdir(n.Dir, 0o700); err != nil {
			t.Fatal(err)
		}
		n.Start()
		n.AwaitSetup()
	}
}
