package server

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/private"
)

// identity is what a node knows of itself and its cluster before it has any state: DIR/node.json,
// for its eyes only. The gossip key and the node's own key open no stored data.
type identity struct {
	mu sync.Mutex
	// Format is that of the cluster's records, see member.NewestFormat. Versions that do not know
	// it do not start here.
	Format uint32 `json:"format"`
	// Version is the one that has written the file.
	Version     string `json:"version"`
	Cluster     string `json:"cluster"`
	ID          string `json:"id"`
	Incarnation uint64 `json:"incarnation"`
	CA          string `json:"ca"`
	// Former are the authorities before, the latest last.
	Former      []ca.Former `json:"former,omitempty"`
	Certificate string      `json:"certificate"`
	Key         string      `json:"key"`
	GossipKey   []byte      `json:"gossip_key"`
	Members     []neighbour `json:"members"`
	// Started says that the node has a Raft log. It must never go on without it: what it has
	// acknowledged and whom it has voted for would be forgotten, and the cluster could lose what
	// was written.
	Started bool `json:"started"`

	succession *ca.Succession // of CA and Former
}

// neighbour is where a peer was when this node last heard of it.
type neighbour struct {
	Server string `json:"server"`
	Peer   string `json:"peer"`
	Gossip string `json:"gossip"`
}

const (
	identityFile = "node.json"
	lockFile     = "lock"
)

// openDir makes sure that the data directory is ours alone, and holds it until release.
func openDir(dir string) (release func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("cannot create the data directory: %w", err)
	}
	info, err := os.Lstat(filepath.Clean(dir)) // with a slash behind, a link would be followed
	switch {
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, fmt.Errorf("%s is a symbolic link or a file; data_dir must be the directory itself", dir)
	case isFSGroupMode(info.Mode()) && isOwn(info):
		if err := removeGroupAccess(dir); err != nil {
			return nil, err
		}
	case isOfFSGroup(info): // only its former user could make it private
	case info.Mode().Perm()&0o077 != 0 && !isFSGroupMode(info.Mode()):
		return nil, fmt.Errorf("%s is accessible to other users; run: chmod 700 %s", dir, dir)
	case !isOwn(info):
		return nil, fmt.Errorf("%s is not owned by the user that runs this server", dir)
	}
	lock, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	if err := awaitLock(lock); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("another server is using %s", dir)
	}
	return func() { _ = lock.Close() }, nil
}

// awaitLock waits briefly for the descriptors of a stopped node to close. A process that its
// program was just starting has copies of them until exec. They include its ports, so an explicit
// unlock would only move the failure there.
func awaitLock(lock *os.File) error {
	for deadline := time.Now().Add(3 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) || time.Now().After(deadline) {
			return err
		}
	}
}

// loadIdentity returns nil when the node belongs to no cluster yet.
func loadIdentity(dir string) (*identity, error) {
	b, err := os.ReadFile(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	i := new(identity)
	if err := json.Unmarshal(b, i); err != nil {
		return nil, fmt.Errorf("%s is damaged: restore it from a copy, or remove this node from the cluster and join it again. %s", identityFile, cluster.LastCopyAdvice)
	}
	if i.Format > member.OwnFormat() {
		return nil, unsupportedFormat(i.Format, i.Version)
	}
	authorities, err := ca.ParseCertificates([]byte(i.CA))
	if err != nil {
		return nil, fmt.Errorf("cannot load the CA in %s: %w", identityFile, err)
	}
	i.succession = &ca.Succession{Current: authorities[0], Former: i.Former}
	return i, nil
}

// change changes what the file says while the node runs, unless how fails.
func (i *identity) change(dir string, how func() error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := how(); err != nil {
		return err
	}
	return i.save(dir)
}

func (i *identity) save(dir string) error {
	i.Version = Version
	b, err := json.MarshalIndent(i, "", "  ")
	if err != nil {
		return err
	}
	return private.Replace(filepath.Join(dir, identityFile), b)
}

// start notes that the node has a log from now on.
func (i *identity) start(dir string) error {
	err := i.change(dir, func() error {
		i.Started = true
		return nil
	})
	if err != nil {
		return err
	}
	return unmark(filepath.Join(dir, "raft"))
}

// adopt keeps versions that do not know a format of records from starting on this data.
func (i *identity) adopt(dir string, format uint32) error {
	return i.change(dir, func() error {
		i.Format = max(i.Format, format)
		return nil
	})
}

// unconfirmed is a file in the folder of the Raft log for as long as nobody relies on the log.
const unconfirmed = "unconfirmed"

func unmark(dir string) error {
	err := os.Remove(filepath.Join(dir, unconfirmed))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// logDir makes the folder of the Raft log, or makes sure that the log is still there.
func (i *identity) logDir(data string) (dir string, err error) {
	dir = filepath.Join(data, "raft")
	if !i.Started {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return "", err
		}
		return dir, private.Replace(filepath.Join(dir, unconfirmed), nil)
	}
	if err := checkLog(data, i); err != nil {
		return "", err
	}
	return dir, unmark(dir)
}

// checkLog verifies that a node has both its identity and its Raft log, or needs neither. The
// identity is nil if its file is missing.
func checkLog(data string, i *identity) error {
	dir := filepath.Join(data, "raft")
	log, err := os.Stat(filepath.Join(dir, "raft.db"))
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case i != nil && i.Started && (log == nil || log.Size() == 0): // bolt would initialize an empty file
		return fmt.Errorf("the Raft log of this node is missing from %s or empty, and starting without it could make the cluster lose data: "+
			"run 'conclave operator remove %s', empty the data directory except for the audit directory, and join the node again. %s", dir, advice.Quote(i.ID), cluster.LastCopyAdvice)
	case i != nil || log == nil:
		return nil
	}
	if _, err = os.Stat(filepath.Join(dir, unconfirmed)); errors.Is(err, fs.ErrNotExist) { // it may be the only copy of the data
		return fmt.Errorf("%s is missing, but %s contains node data: restore the file from where the data directory was copied or mounted. "+
			"To start without this data, move %[2]s elsewhere", filepath.Join(data, identityFile), dir)
	}
	return err
}

// setLog moves aside the Raft log of an interrupted init, on a node without an identity.
func setLog(data string) error {
	if err := checkLog(data, nil); err != nil {
		return err
	}
	dir := filepath.Join(data, "raft")
	if _, err := os.Stat(filepath.Join(dir, "raft.db")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.Rename(dir, dir+time.Now().UTC().Format(".unconfirmed-20060102-150405.000000"))
}

// setAudit makes room for the audit log of a new cluster. What an interrupted init or an earlier
// cluster has left is kept beside it.
func setAudit(data, clusterID string) error {
	dir := filepath.Join(data, "audit")
	err := os.Rename(dir, dir+".before-"+clusterID)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (i *identity) started() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.Started
}

func (i *identity) members() []neighbour {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.Members
}

// authorities are those that the file names.
func (i *identity) authorities() *ca.Succession {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.succession
}

// succeed takes over which authorities the cluster has.
func (i *identity) succeed(all *ca.Succession) {
	i.succession, i.CA, i.Former = all, string(ca.EncodeCertificates(all.Current.Raw)), all.Former
}

// tls returns what the node shows to others: its certificate with the authorities. A node that
// joins knows the authority by its fingerprint only.
func (i *identity) tls() (tls.Certificate, error) {
	c, err := tls.X509KeyPair([]byte(i.Certificate), []byte(i.Key))
	if err != nil {
		return c, fmt.Errorf("cannot load the node certificate in %s: %w", identityFile, err)
	}
	c.Certificate = append(c.Certificate, i.succession.Shown()...)
	return c, nil
}
