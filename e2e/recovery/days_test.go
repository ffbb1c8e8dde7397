//go:build accept && linux

package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testnet"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// world is a cluster as docs/operate.md makes it, and its operator's terminal.
type world struct {
	*harness.Cluster
	*terminal
}

// day is what goes wrong in a section of docs/recover.md.
type day struct {
	options harness.Options
	// prepare changes the nodes before they become a cluster; nil means nothing.
	prepare func(t *testing.T, c *harness.Cluster)
	strikes func(t *testing.T, w *world)
}

// days has what makes each section true. A new section needs a line here, and one that has to hold
// for clusters of several sizes has a day for each.
var days = map[string][]day{
	"A node is lost":                   {{strikes: loseNode}},
	"The majority is lost":             {{strikes: loseMajority}, {options: harness.Options{Nodes: 5}, strikes: loseMajority}},
	"A holder has left":                {{strikes: func(t *testing.T, w *world) { w.remove(t, "shares/share-3", "shares/share-5") }}},
	"All nodes were restarted at once": {{strikes: restartAll}},
	"All disks are lost":               {{strikes: loseAllDisks}},
	"All addresses have changed":       {{strikes: stopAll}},
	"Certificates have expired":        {{options: harness.Options{Build: harness.Build{Instrumented: true}}, strikes: restartInAYear}},
	"Clocks were wrong":                {{options: harness.Options{Build: harness.Build{Instrumented: true}}, strikes: goAhead}},
	"A disk is full":                   {{prepare: shrinkDisk, strikes: fillDisk}},
}

// loseNode also sees to it that the node which answers is not the leader, who alone knows of the
// others: its status had no alarm.
func loseNode(t *testing.T, w *world) {
	w.run("conclave operator transfer n2")
	n := w.Nodes[2]
	n.Kill()
	if err := os.RemoveAll(n.Dir); err != nil {
		t.Fatal(err)
	}
}

// loseMajority leaves two nodes of five, or one of three. As long as two are left, neither may go
// on alone.
func loseMajority(t *testing.T, w *world) {
	w.run("conclave operator transfer n1") // so that no other log is newer
	left := len(w.Nodes) / 2
	for _, n := range w.Nodes[left:] {
		n.Kill()
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
	}
	if left == 2 {
		testwait.Within(t, time.Minute, func() error {
			_, err := w.try(`cat "$DIR"/shares/share-[135] | conclave operator recover --data-dir "$DIR/n1" --yes`)
			if err == nil || !strings.Contains(err.Error(), "n2 still answers") {
				return fmt.Errorf("while another node is left: %v", err)
			}
			return nil
		})
		w.Nodes[1].Kill()
		w.Nodes = w.Nodes[:3] // as many as the page brings back
	}
	testwait.Within(t, time.Minute, func() error {
		if out, _ := w.try("CONCLAVE_ADDR=$NET.1 conclave operator status"); !strings.Contains(out, "conclave operator recover") {
			return fmt.Errorf("the status does not name the way out:\n%s", out)
		}
		return nil
	})
}

func (w *world) remove(t *testing.T, names ...string) {
	for _, name := range names {
		if err := os.Remove(filepath.Join(w.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

func stopAll(_ *testing.T, w *world) {
	for _, n := range w.Nodes {
		n.Kill()
	}
}

func restartAll(t *testing.T, w *world) {
	stopAll(t, w)
	for _, n := range w.Nodes {
		n.Start()
	}
}

func loseAllDisks(t *testing.T, w *world) {
	w.run(`conclave operator snapshot save "$DIR/monday.archive"`)
	stopAll(t, w)
	for _, n := range w.Nodes {
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
	}
}

func restartInAYear(t *testing.T, w *world) {
	stopAll(t, w)
	for _, n := range w.Nodes {
		n.SetClock(400 * 24 * time.Hour)
		n.Start()
	}
}

// goAhead sets all clocks ahead until the cluster believes them, and then right.
func goAhead(t *testing.T, w *world) {
	for _, n := range w.Nodes {
		n.SetClock(time.Hour)
	}
	testwait.Within(t, time.Minute, func() error {
		var token struct{ Expires time.Time }
		err := json.Unmarshal([]byte(w.run("conclave operator join-token n4 -o json")), &token)
		if err == nil && time.Until(token.Expires) < 90*time.Minute {
			err = errors.New("the time of the cluster is still right")
		}
		return err
	})
	for _, n := range w.Nodes {
		n.SetClock(0)
	}
}

// shrinkDisk gives the second node a disk of its own.
func shrinkDisk(t *testing.T, c *harness.Cluster) {
	n := c.Nodes[1]
	n.Stop()
	if err := syscall.Mount("tmpfs", n.Dir, "tmpfs", 0, "size=320m,mode=0700"); err != nil {
		t.Skipf("needs root, to mount a file system: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(n.Dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	n.Start()
	n.AwaitSetup()
}

// fillDisk makes the audit log of the second node begin another file, and fills up the disk.
func fillDisk(t *testing.T, w *world) {
	n := w.Nodes[1]
	kv := w.Client(n).KV("")
	paths := make([]string, 256)
	for i := range paths {
		paths[i] = strings.Repeat("a", 1000) + fmt.Sprint(i)
	}
	calls := load.Start(4, func(ctx context.Context, _, _ int) error {
		_, err := kv.BatchGet(ctx, paths...)
		return err
	})
	testwait.Within(t, 2*time.Minute, func() error {
		files, err := os.ReadDir(filepath.Join(n.Dir, "audit"))
		if err == nil && len(files) < 2 {
			err = errors.Join(append(calls.Failures(), errors.New("the audit log still has a single file"))...)
		}
		return err
	})
	calls.Stop()
	f, err := os.Create(filepath.Join(n.Dir, "other"))
	for err == nil {
		_, err = f.Write(make([]byte, 64<<10))
	}
	if _ = f.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}

// Each bad day of docs/recover.md comes true, and what the page says gets over it: all secrets are
// there, and the cluster takes writes.
func TestBadDays(t *testing.T) {
	sections := readPage(t, "recover.md")
	if len(sections) != len(days) {
		t.Errorf("the page has %d sections with commands, and there are %d bad days", len(sections), len(days))
	}
	struck := 0
	for _, s := range sections {
		if len(days[s.title]) == 0 {
			t.Errorf("nothing brings about %q: add it to the days", s.title)
		}
		for _, d := range days[s.title] {
			t.Run(s.title, func(t *testing.T) {
				struck++
				w := begin(t, d)
				w.run(`for i in {1..5}; do printf "value-$i" | conclave kv put secret/before/$i password=-; done`)
				d.strikes(t, w)
				w.follow(s.steps)
				w.isWell(t)
			})
		}
	}
	harness.Report(t, "each is got over by the commands of its section, without the loss of a secret", "%d bad days came", struck)
}

func begin(t *testing.T, d day) *world {
	t.Helper()
	c := harness.New(t, d.options)
	if d.prepare != nil {
		d.prepare(t, c)
	}
	c.Init()
	c.Unseal()
	c.Join()
	shares := filepath.Join(c.Dir, "shares")
	if err := os.Mkdir(shares, 0o700); err != nil {
		t.Fatal(err)
	}
	for i, share := range c.Shares {
		write(t, filepath.Join(shares, fmt.Sprintf("share-%d", i+1)), share)
	}
	write(t, filepath.Join(shares, "root-token"), c.RootToken)
	network := strings.TrimSuffix(c.Nodes[0].Address, ".1")
	environment := append(c.Environment(), "DIR="+c.Dir, "NET="+network, "NEW="+testnet.Reserve())
	if d.options.Build.Instrumented {
		environment = append(environment, c.Nodes[0].Clock())
	}
	return &world{c, openTerminal(t, filepath.Join(c.Dir, "terminal"), environment)}
}

func write(t *testing.T, path, line string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(line+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// isWell fails the test unless all nodes serve, have all secrets and take writes.
func (w *world) isWell(t *testing.T) {
	t.Helper()
	testwait.Within(t, time.Minute, func() error {
		out, err := w.try("conclave operator members")
		if err == nil && strings.Count(out, "serving") != len(w.Nodes) {
			err = fmt.Errorf("not all nodes serve:\n%s", out)
		}
		return err
	})
	testwait.Within(t, time.Minute, func() error { // a node that has moved reports it within seconds
		_, err := w.try(`for address in $(conclave operator members | awk 'NR > 1 {print $(NF-1)}'); do
  export CONCLAVE_ADDR=$address
  for i in {1..5}; do [[ $(conclave kv get secret/before/$i --field password) == value-$i ]]; done
  printf new | conclave kv put secret/after password=-
done`)
		return err
	})
}
