package audit

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cloudflare/circl/sign/mldsa/mldsa65"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// CheckpointPath is the path of the events that hold a ClusterCheckpoint, in their field
// "checkpoint".
const CheckpointPath = "sys/audit/checkpoint"

// ClusterCheckpoint fixes the logs of all nodes of a cluster. The signatures cover the text before
// the empty line. A line for a node has the fields of Head in their order:
//
//	conclave-cluster-checkpoint/1
//	cluster 5f0c...
//	sequence 17
//	time 2026-12-17T05:55:01.250000Z
//	revision 1234
//	key 9a41...
//	node n1 1 17 1048576 nND/nri/U0xuHUrYSy0HtMeal2vzD9V4k/BO79C+QeI= UHNiDF7k2GUAhuDi 0
//
//	ed25519 1f3b...
//	ml-dsa-65 Qm8x...
type ClusterCheckpoint struct {
	Cluster string
	// Sequence counts the checkpoints of the cluster from 1.
	Sequence uint64
	Time     time.Time
	// Revision is that of the cluster's state when the checkpoint was made.
	Revision uint64
	// Key is the ID of the key that has signed it.
	Key   string
	Heads []Head

	classical, postQuantum []byte
}

// Head is the end of one node's log.
type Head struct {
	Node string
	// Incarnation changes when the node is removed and joins again, perhaps with a new log.
	Incarnation uint64
	// Sequence is the checkpoint for which the node reported this head. Later checkpoints repeat it
	// while the node is sealed or unreachable.
	Sequence uint64
	// Size counts the records, Root is their tree hash, and Last is the sum of the last one.
	Size uint64
	Root tlog.Hash
	Last string
	// Broken is the size of the latest head that the log did not continue, or 0. Records before it
	// were lost or rewritten.
	Broken uint64
}

// Head returns the head of a node, or nil.
func (c *ClusterCheckpoint) Head(node string) *Head {
	if i := slices.IndexFunc(c.Heads, func(h Head) bool { return h.Node == node }); i >= 0 {
		return &c.Heads[i]
	}
	return nil
}

const (
	clusterOrigin = "conclave-cluster-checkpoint/"
	openingFormat = clusterOrigin + "1\ncluster %s\nsequence %d\ntime %s\nrevision %d\nkey %s\n"
	headFormat    = "node %s %d %d %d %s %s %d\n"
	closingFormat = "\ned25519 %s\nml-dsa-65 %s\n"
)

func (c *ClusterCheckpoint) body() []byte {
	b := fmt.Appendf(nil, openingFormat, c.Cluster, c.Sequence, appendTime(nil, c.Time), c.Revision, c.Key)
	for _, h := range c.Heads {
		b = fmt.Appendf(b, headFormat, h.Node, h.Incarnation, h.Sequence, h.Size, h.Root, h.Last, h.Broken)
	}
	return b
}

// Text returns the checkpoint with its signatures.
func (c *ClusterCheckpoint) Text() string {
	return string(c.body()) + fmt.Sprintf(closingFormat, base64.StdEncoding.EncodeToString(c.classical), base64.StdEncoding.EncodeToString(c.postQuantum))
}

// Sign sets the key and both signatures.
func (c *ClusterCheckpoint) Sign(seed *[SeedSize]byte) error {
	classical, postQuantum, public := expand(seed)
	defer func() { clear(classical); *postQuantum = mldsa65.PrivateKey{} }()
	c.Key = (&PublicKey{Key: public}).ID()
	c.classical, c.postQuantum = ed25519.Sign(classical, c.body()), make([]byte, mldsa65.SignatureSize)
	return mldsa65.SignTo(postQuantum, c.body(), signatureContext, true, c.postQuantum)
}

// Verify returns the key that has made both signatures.
func (c *ClusterCheckpoint) Verify(keys []PublicKey) (*PublicKey, error) {
	i := slices.IndexFunc(keys, func(k PublicKey) bool { return k.Cluster == c.Cluster && k.ID() == c.Key })
	switch {
	case i < 0:
		return nil, fault.New(fault.Invalid, "checkpoint %d is signed by the key %s, which is not in the key file; "+
			"if the cluster was rekeyed since the file was exported, run 'conclave audit key' again", c.Sequence, c.Key)
	case !keys[i].verifies(c.body(), c.classical, c.postQuantum):
		return nil, fault.New(fault.Invalid, "checkpoint %d has an invalid signature", c.Sequence)
	}
	return &keys[i], nil
}

// IsClusterCheckpoint tells the text of a ClusterCheckpoint from that of a Checkpoint.
func IsClusterCheckpoint(text []byte) bool { return strings.HasPrefix(string(text), clusterOrigin) }

// ParseClusterCheckpoint reads what Text has written. It does not verify the signatures.
func ParseClusterCheckpoint(text []byte) (*ClusterCheckpoint, error) {
	var lines strings.Builder // the text may have been copied from a SIEM
	for line := range strings.Lines(strings.TrimSpace(string(text))) {
		lines.WriteString(strings.TrimSpace(line) + "\n")
	}
	whole := lines.String()
	c, in := new(ClusterCheckpoint), strings.NewReader(whole)
	var stamp, classical, postQuantum string
	_, err := fmt.Fscanf(in, openingFormat, &c.Cluster, &c.Sequence, &stamp, &c.Revision, &c.Key)
	for err == nil && strings.HasPrefix(whole[len(whole)-in.Len():], "node ") {
		var h Head
		var root string
		if _, err = fmt.Fscanf(in, headFormat, &h.Node, &h.Incarnation, &h.Sequence, &h.Size, &root, &h.Last, &h.Broken); err == nil {
			h.Root, err = tlog.ParseHash(root)
		}
		c.Heads = append(c.Heads, h)
	}
	if err == nil {
		_, err = fmt.Fscanf(in, closingFormat, &classical, &postQuantum)
	}
	// Whatever does not decode makes the text differ.
	c.Time, _ = time.Parse(time.RFC3339Nano, stamp)
	c.classical, _ = base64.StdEncoding.DecodeString(classical)
	c.postQuantum, _ = base64.StdEncoding.DecodeString(postQuantum)
	if err != nil || c.Text() != whole || !validNode(c.Key) || !validNode(c.Cluster) {
		return nil, fault.New(fault.Invalid, "not a cluster checkpoint, or one from a newer version of Conclave")
	}
	return c, nil
}

// Record returns the event that puts the checkpoint into a log.
func (c *ClusterCheckpoint) Record(id string) *Record {
	return &Record{Time: time.Now(), Kind: Event, ID: id, Path: CheckpointPath, Fields: []Field{
		{Name: "sequence", Value: strconv.FormatUint(c.Sequence, 10)}, {Name: "checkpoint", Value: c.Text()},
	}}
}

// SyncedHead returns the head of all that was appended, once it is on the disk.
func (l *Log) SyncedHead(ctx context.Context) (Head, error) {
	l.mu.Lock()
	h := Head{Node: l.chain.node, Size: l.chain.tree.size, Root: l.chain.tree.root(), Last: string(l.chain.last[:])}
	l.mu.Unlock()
	return h, l.Synced(ctx, Position(h.Size))
}

// Continues reports whether the log is an extension of an earlier head. It reads only the file
// with that head. A head whose file was moved or deleted cannot be compared, and passes.
func (l *Log) Continues(h *Head) (bool, error) {
	files, err := l.settled()
	if err != nil || len(files) == 0 {
		return false, errors.Join(err, errors.New("cannot list the audit log files"))
	}
	for len(files) > 1 {
		if next, _ := segmentFirst(files[1]); next > h.Size {
			break
		}
		files = files[1:]
	}
	v := &verifier{against: []*Checkpoint{{Node: h.Node, Size: h.Size, Root: h.Root}}}
	v.each = func([]byte) error {
		if len(v.against) == 0 {
			return errReached
		}
		return nil
	}
	report, err := v.run(files[:1])
	if err == errReached {
		return true, nil
	}
	moved := len(files) > 1 && report.Bad != nil && report.Bad.File == "" // the file is intact, and ends before the head
	return moved, err
}

var errReached = errors.New("the head was reached")
