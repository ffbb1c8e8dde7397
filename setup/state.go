//go:build linux

package setup

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofrs/flock"

	"github.com/conclave-secrets/conclave/internal/private"
)

// identity is the public part of a node's node.json, which exists once it belongs to a cluster.
type identity struct{ Cluster, ID, CA string }

// journal distinguishes setup's cluster from any other. It has no secrets, and outlasts a reboot.
type journal struct {
	Cluster string `json:"cluster"`
	// CA identifies the files of void shares. It is empty once the cluster is confirmed.
	CA string `json:"ca,omitempty"`
	// Serial is that of the temporary certificate.
	Serial    string   `json:"serial"`
	Operators []string `json:"operators"`
	Team      string   `json:"team"`
	Seal      string   `json:"seal"`
	Empty     bool     `json:"empty"`
	Done      bool     `json:"done"`
}

func (s *setup) inDataDir(name string) string { return filepath.Join(s.node.DataDir, name) }

func (s *setup) loadState() error {
	err := cmp.Or(load(s.inDataDir("node.json"), &s.identity), load(s.inDataDir("setup.json"), &s.journal))
	s.result.Cluster = s.identity.Cluster
	return err
}

func (s *setup) saveJournal() error {
	return cmp.Or(save(s.inDataDir("setup.json"), s.journal), s.giveToNode(s.inDataDir("setup.json")))
}

// giveToNode gives a file the owner of the data directory.
func (s *setup) giveToNode(name string) error {
	var dir syscall.Stat_t
	if err := syscall.Stat(s.node.DataDir, &dir); err != nil {
		return fmt.Errorf("%s: %w", s.node.DataDir, err)
	}
	return os.Lchown(name, int(dir.Uid), -1)
}

// keyFile has the temporary certificate and its key. It is in memory, so that no copy of the disk
// contains an operator's credential.
func (s *setup) keyFile() string {
	dir, node := "/run", sha256.Sum256([]byte(filepath.Clean(s.node.DataDir)))
	if s.inPod() {
		dir = podMemory
	}
	if !s.managed() {
		dir = cmp.Or(os.Getenv("XDG_RUNTIME_DIR"), dir)
	}
	return fmt.Sprintf("%s/conclave-setup-%x/operator.json", dir, node[:6])
}

// lock keeps a second run from discarding the cluster whose shares the first is handing out.
func (s *setup) lock() (*flock.Flock, error) {
	name := filepath.Dir(s.keyFile())
	if err := private.MkdirAll(name); err != nil {
		return nil, fmt.Errorf("%w; run the command as root, or set XDG_RUNTIME_DIR to a private directory in memory", err)
	}
	lock := flock.New(name, flock.SetFlag(os.O_RDONLY))
	locked, err := lock.TryLock()
	if err == nil && !locked {
		remedy := "finish or stop it first"
		if s.inPod() { // it outlasts a lost "kubectl exec"
			remedy = fmt.Sprintf("finish it, or if its terminal is gone, run 'kubectl delete pod -n %s %s', and repeat this command", s.node.Kubernetes.Namespace, s.node.NodeID)
		}
		return nil, errors.New("another setup of this node is running; " + remedy)
	}
	return lock, err
}

// load leaves v unchanged if the file does not exist.
func load(name string, v any) error {
	text, err := os.ReadFile(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("%w; run the command as root or as the node's user", err)
	case json.Unmarshal(text, v) != nil:
		return fmt.Errorf("%s is damaged; restore it from a copy", name)
	}
	return nil
}

func save(name string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return private.Replace(name, text)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

func contents(name string) string {
	text, _ := os.ReadFile(name)
	return string(text)
}
