//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// SetUp runs "operator setup" on the first node, and returns the invitations by operator. The
// cluster has no operator context until one of them is accepted in Home.
func (c *Cluster) SetUp(flags ...string) map[string]string {
	c.t.Helper()
	out := filepath.Join(c.Dir, "shares")
	text := c.runSetup(c.Nodes[0], "", append(flags, "--seal", "shares", "--out", out, "-o", "json",
		"--shares", fmt.Sprint(c.options.Shares), "--threshold", fmt.Sprint(c.options.Threshold))...)
	var result struct{ Invitations map[string]string }
	if err := json.Unmarshal([]byte(text), &result); err != nil {
		c.t.Fatal(err)
	}
	c.takeShares(out)
	return result.Invitations
}

// SetUpOthers is Join with "operator setup".
func (c *Cluster) SetUpOthers() {
	c.t.Helper()
	for _, n := range c.Nodes[1:] {
		c.runSetup(n, c.Run("", "operator", "join-token", n.ID), "--join")
	}
	c.AwaitReady()
	c.AwaitVoters()
}

func (c *Cluster) runSetup(n *Node, stdin string, flags ...string) string {
	c.t.Helper()
	defer func(env []string) { c.CommandEnv = env }(c.CommandEnv)
	c.CommandEnv = append(c.CommandEnv, "XDG_RUNTIME_DIR="+c.Dir)
	return c.Run(stdin, append([]string{"operator", "setup", "--config", n.ConfigFile(), "--timeout", "2m"}, flags...)...)
}

// takeShares deletes the directory, so that a search for leaked shares does not find it.
func (c *Cluster) takeShares(dir string) {
	c.t.Helper()
	for i := range c.options.Shares {
		c.Shares = append(c.Shares, c.read(filepath.Join(dir, fmt.Sprintf("share-%d", i+1))))
	}
	c.threshold = c.options.Threshold
	if err := os.RemoveAll(dir); err != nil {
		c.t.Fatal(err)
	}
}
