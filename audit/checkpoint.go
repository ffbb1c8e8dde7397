package audit

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Checkpoint fixes the first Size records of a node's log. Kept where who can write the log cannot,
// it finds every change of them. Its text is a checkpoint of C2SP (tlog-checkpoint), as witnesses
// and monitors of other logs read it:
//
//	conclave-audit/CLUSTER/NODE
//	1048576
//	nND/nri/U0xuHUrYSy0HtMeal2vzD9V4k/BO79C+QeI=
//	time 2026-12-17T05:55:01.250000Z
//
//	— conclave 1f3bAA...
type Checkpoint struct {
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`
	Size    uint64    `json:"size"`
	Root    tlog.Hash `json:"root"`
	Time    time.Time `json:"time"`
}

const origin = "conclave-audit/"

// Text returns the checkpoint without a signature.
func (c *Checkpoint) Text() string {
	return fmt.Sprintf("%s%s/%s\n%d\n%s\ntime %s\n", origin, c.Cluster, c.Node, c.Size, c.Root, appendTime(nil, c.Time))
}

// Sign returns the text with a signature over its SHA-256 digest.
func (c *Checkpoint) Sign(sign func(digest []byte) ([]byte, error)) ([]byte, error) {
	return note.Sign(&note.Note{Text: c.Text()}, signature{sign: sign})
}

// ParseCheckpoint reads a checkpoint. Unless verify is nil it must bear a signature that verify
// accepts.
func ParseCheckpoint(text []byte, verify func(digest, signature []byte) error) (*Checkpoint, error) {
	body, _, _ := strings.Cut(string(text), "\n\n")
	if verify != nil {
		n, err := note.Open(text, signature{verify: verify})
		if err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "the checkpoint is not signed by the given key")
		}
		body = n.Text
	}
	lines := strings.Split(strings.TrimSuffix(body, "\n"), "\n")
	bad := fault.New(fault.Invalid, "not an audit log checkpoint")
	if len(lines) != 4 {
		return nil, bad
	}
	name, ours := strings.CutPrefix(lines[0], origin)
	stamp, timed := strings.CutPrefix(lines[3], "time ")
	cluster, node, named := strings.Cut(name, "/")
	size, err1 := strconv.ParseUint(lines[1], 10, 63)
	root, err2 := tlog.ParseHash(lines[2])
	at, err3 := time.Parse(time.RFC3339Nano, stamp)
	if !ours || !timed || !named || !validNode(node) || errors.Join(err1, err2, err3) != nil {
		return nil, bad
	}
	return &Checkpoint{Cluster: cluster, Node: node, Size: size, Root: root, Time: at}, nil
}

// VerifyKey returns the check for signatures by the owner of a public key, such as that of a node's
// certificate.
func VerifyKey(public crypto.PublicKey) (func(digest, signature []byte) error, error) {
	var valid func(digest, signature []byte) bool
	switch key := public.(type) {
	case *ecdsa.PublicKey:
		valid = func(digest, signature []byte) bool { return ecdsa.VerifyASN1(key, digest, signature) }
	case ed25519.PublicKey:
		valid = func(digest, signature []byte) bool { return ed25519.Verify(key, digest, signature) }
	default:
		return nil, fault.New(fault.Invalid, "unsupported key type: checkpoints are signed with ECDSA or Ed25519 keys")
	}
	return func(digest, signature []byte) error {
		if !valid(digest, signature) {
			return errors.New("the signature does not match")
		}
		return nil
	}, nil
}

// signature makes and checks our line of a signed note. Which key signed is known from elsewhere:
// name and key hash say only what kind of signature it is.
type signature struct {
	sign   func(digest []byte) ([]byte, error)
	verify func(digest, signature []byte) error
}

func (signature) Name() string    { return "conclave" }
func (signature) KeyHash() uint32 { return 0x636e6331 } // "cnc1"

func (s signature) Sign(text []byte) ([]byte, error) {
	digest := sha256.Sum256(text)
	return s.sign(digest[:])
}

func (s signature) Verify(text, sig []byte) bool {
	digest := sha256.Sum256(text)
	return s.verify(digest[:], sig) == nil
}

// Verifier makes s the note.Verifiers of its own kind of signature.
func (s signature) Verifier(name string, hash uint32) (note.Verifier, error) {
	if name != s.Name() || hash != s.KeyHash() {
		return nil, &note.UnknownVerifierError{Name: name, KeyHash: hash}
	}
	return s, nil
}
