//go:build accept && linux

package seals

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func (c *cluster) shell(script string, args ...string) {
	c.t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		c.t.Fatalf("%v\n%s", err, out)
	}
}

func TestRolledBackDiskNeedsShares(t *testing.T) {
	testsize.Alone(t)
	c := start(t, 1, map[string]string{"file": keyFile(t, "file")})
	n, checkpoint, old := c.Nodes[0], filepath.Join(t.TempDir(), "checkpoint"), filepath.Join(t.TempDir(), "old")
	n.Stop()
	c.shell(`rm "$1/reserve"; cp -a "$1" "$2"`, n.Dir, old)
	n.Configure(fmt.Sprintf("audit {\n  checkpoint_interval = \"1s\"\n  checkpoint_file = %q\n}", checkpoint))
	n.Start()
	c.serves()
	var first string
	c.eventually(func() error { // the first checkpoint in the file can be one that the copy has
		c.must("write", "secret/data/later", fields{"data": fields{"v": "x"}})
		b, err := os.ReadFile(checkpoint)
		if first == "" {
			first = string(b)
		}
		if string(b) == first {
			return errors.Join(errors.New("there is no new checkpoint"), err)
		}
		return nil
	})
	c.coldStart() // a checkpoint file alone is no obstacle

	n.Kill()
	c.shell(`rm -r "$1"; mv "$2" "$1"`, n.Dir, old)
	n.Start()
	c.staysSealed(map[string]string{"file": "older than this node's checkpoint file"})
	c.Unseal()
	c.says("operator status", "rolled back")
}

func TestMajorityThatWasRecoveredWithoutStaysSealed(t *testing.T) {
	t.Parallel()
	c := start(t, 3, map[string]string{"file": keyFile(t, "file")})
	survivor, lost := c.Nodes[0], c.Nodes[1:]
	c.killAll()
	survivor.Start()
	c.eventually(func() error {
		_, err := c.Try(c.threshold(), "operator", "recover", "--data-dir", survivor.Dir, "--yes")
		return err
	})
	for _, n := range lost {
		n.Start()
	}
	c.awaitNoFiles("*", lost...)
	c.eventually(func() error { // a node logs the reason after it removes its files
		if !strings.Contains(string(c.read(lost[0].Log)), "was recovered without this node") {
			return errors.New("the log does not say why")
		}
		return nil
	})
	survivor.Kill()
	c.Nodes = lost
	c.restartAll()
	c.staysSealed(map[string]string{"file": "no copy of the current root key"})
}
