//go:build accept && linux

package availability

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// damage truncates a file of the data directory, or removes it if the size is negative.
type damage struct {
	file string
	size int64
}

// A node with an empty raft.db voted for a lagging node, which then overwrote acknowledged writes.
// Diagnose checked only that the file exists.
func TestDamagedFiles(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*harness.Node){"killed": (*harness.Node).Kill, "stopped": (*harness.Node).Stop} {
		t.Run(name, func(t *testing.T) {
			c, revoked := clusterWithLaggingNode(t)
			stop(c.Nodes[1])
			c.Nodes[0].Kill()
			for _, n := range c.Nodes {
				must(t, os.Rename(n.Dir, n.Dir+".intact"))
			}
			all := damages(t, c.Nodes[1].Dir+".intact")
			if testsize.Short() {
				all = []damage{{"raft/raft.db", 0}, all[mathrand.New(mathrand.NewPCG(testsize.Seed(t), uint64(len(name)))).IntN(len(all))]}
			}
			for _, d := range all {
				testDamage(t, c, d, revoked)
			}
			harness.Report(t, "nothing lost", "%d cases of damage to a %s node lose no write or revocation", len(all), name)
		})
	}
}

// clusterWithLaggingNode returns a cluster whose third node was stopped before a write and before
// the revocation of a token.
func clusterWithLaggingNode(t *testing.T) (c *harness.Cluster, revoked string) {
	key, keyFile := make([]byte, 32), filepath.Join(t.TempDir(), "seal.key")
	_, _ = rand.Read(key)
	must(t, os.WriteFile(keyFile, key, 0o600))
	c = harness.New(t, harness.Options{Configure: func(n *harness.Node) { n.Configure(fmt.Sprintf("seal \"file\" {\n path = %q\n}", keyFile)) }})
	c.Init("--seal", "file")
	c.Join()
	write(t, c, "old")
	revoked = strings.TrimSpace(c.Run("", "token", "create", "--policy", "default", "--field", "token"))
	must(t, lookUp(t, c, revoked))
	c.Nodes[2].Stop()
	write(t, c, "new")
	for _, verb := range []string{"write", "delete"} { // each node takes two snapshots, and compacts its log
		_, err := c.Client().Call(t.Context(), verb, "sys/namespaces/team", nil)
		must(t, err)
	}
	awaitMatch(t, "^2$", func() (string, error) {
		found, err := filepath.Glob(filepath.Join(c.Nodes[1].Dir, "raft/snapshots/*[0-9]/state.bin"))
		return fmt.Sprint(len(found)), err
	})
	c.Run(revoked, "token", "revoke", "-")
	return c, revoked
}

func lookUp(t *testing.T, c *harness.Cluster, token string) error {
	config := c.Config(c.Nodes[2])
	config.Token = token
	k, err := client.New(config)
	must(t, err)
	defer k.Close()
	_, err = k.Call(t.Context(), "read", "auth/token/lookup-self", nil)
	return err
}

func damages(t *testing.T, dir string) (all []damage) {
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		must(t, err)
		for _, size := range slices.Compact([]int64{-1, 0, info.Size() / 2, max(0, info.Size()-1)}) {
			all = append(all, damage{file, size})
		}
		return nil
	}))
	return all
}

// testDamage starts the intact node only after the damaged node has served or exited, so that the
// damaged and the lagging node are the only possible quorum.
func testDamage(t *testing.T, c *harness.Cluster, d damage, revoked string) {
	intact, damaged, lagging := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	for _, n := range c.Nodes {
		must(t, os.RemoveAll(n.Dir))
		must(t, exec.Command("cp", "-a", n.Dir+".intact", n.Dir).Run())
		defer n.Kill()
	}
	if path := filepath.Join(damaged.Dir, d.file); d.size < 0 {
		must(t, os.Remove(path))
	} else {
		must(t, os.Truncate(path, d.size))
	}
	failure := diagnoseDisk(t, c, damaged)
	t.Logf("%+v: diagnose reports %q", d, failure)
	if strings.Contains(failure, " join ") && !strings.Contains(failure, "--from-snapshot") {
		t.Errorf("%+v: the only node of a cluster could not follow the advice", d)
	}
	damaged.Start()
	lagging.Start()
	testwait.Within(t, patience, func() error {
		if text, _ := page(damaged, "/metrics")(); damaged.Running() && !regexp.MustCompile(`conclave_state_age_seconds \d`).MatchString(text) {
			return errors.New("the damaged node has neither found a leader nor exited")
		}
		return nil
	})
	started := damaged.Running()
	if started != (failure == "") {
		t.Errorf("%+v: diagnose disagrees with the server; started: %v", d, started)
	}
	intact.Start()
	c.AwaitReady()
	for _, n := range c.Nodes {
		if n != damaged || started {
			k := c.PinnedClient(n)
			awaitMatch(t, "^new$", func() (string, error) { return read(t, k) })
			_ = k.Close()
		}
	}
	if err := lookUp(t, c, revoked); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("%+v: the revoked token gets %v", d, err)
	}
}

func diagnoseDisk(t *testing.T, c *harness.Cluster, n *harness.Node) (failure string) {
	output, _ := c.Try("", "operator", "diagnose", "--config", n.ConfigFile(), "-o", "json") // the peers are down
	var findings []struct{ Check, Result, Detail string }
	must(t, json.Unmarshal([]byte(output), &findings))
	for _, f := range findings {
		if f.Check == "disk" && f.Result == "failed" {
			failure += f.Detail
		}
	}
	return failure
}
