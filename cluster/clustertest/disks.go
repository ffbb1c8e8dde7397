package clustertest

import (
	"fmt"
	"os"
	"path/filepath"
)

// Backup is a copy of a node's disk.
type Backup struct {
	// Of is the ID of the node.
	Of  string
	dir string
}

// BackUp copies the disk of a node. A running node is killed for that, and started again.
func (c *Cluster) BackUp(n *Node) Backup {
	c.t.Helper()
	running := n.Running()
	c.Kill(n)
	b := Backup{Of: n.ID, dir: c.copyDir(n.dir)}
	if running {
		c.Start(n)
	}
	return b
}

// Revert kills a node and gives it the disk of a backup. It does not start the node.
func (c *Cluster) Revert(n *Node, b Backup) {
	c.t.Helper()
	c.Kill(n)
	if err := os.RemoveAll(n.dir); err != nil {
		c.t.Fatal(err)
	}
	n.dir = c.copyDir(b.dir)
}

// StartCopy starts a second process of a member from a backup, at another address.
func (c *Cluster) StartCopy(b Backup) *Node {
	c.t.Helper()
	n := &Node{ID: b.Of, Address: fmt.Sprintf("%s@copy%d", b.Of, len(c.Nodes)), dir: c.copyDir(b.dir)}
	c.Nodes = append(c.Nodes, n)
	c.start(n, false)
	return n
}

// CopySnapshots gives a stopped node the snapshots of another, and leaves its log as it is.
func (c *Cluster) CopySnapshots(from, to *Node) {
	c.t.Helper()
	if err := os.CopyFS(filepath.Join(to.dir, "snapshots"), os.DirFS(filepath.Join(from.dir, "snapshots"))); err != nil {
		c.t.Fatal(err)
	}
}

func (c *Cluster) copyDir(from string) string {
	c.t.Helper()
	to := filepath.Join(c.t.TempDir(), "raft")
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		c.t.Fatal(err)
	}
	return to
}
