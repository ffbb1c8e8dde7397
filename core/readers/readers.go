// Package readers keeps who has read which secret, and which version of it. Rotation asks it who
// has the new value, and people who uses a secret.
//
// A read costs next to nothing: its node notes the reader in memory, see seen.go. Now and then it
// hands what is new to the leader, who writes one record for each secret, see report.go. Consumers
// that say which version they use count by that alone, see routes.go.
package readers

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/token"
	"github.com/conclave-secrets/conclave/engine"
)

// Prefix is where the readers of a namespace are, by the prefix of the mount and the path of the
// secret's record in it.
const Prefix = "core/readers/"

const (
	// Most is how many readers of a secret are kept, and silent how long one is that reads no more.
	Most   = 100
	silent = 90 * 24 * time.Hour
	// Again is how old the time of a reader's last read may be: one that reads the same version for
	// ever costs a write so often.
	Again = 15 * time.Minute
)

// The kinds of readers.
const (
	Token       = "token"
	Certificate = "certificate"
	// Instance is a program that proves with each call who it is. Many share one identity, so its
	// address counts, too.
	Instance = "instance"
	// Person is who has logged in by a password or a browser, or may do everything.
	Person = "person"
)

// Reader is somebody who has read a secret.
type Reader struct {
	Kind string
	// ID is the accessor of a token, the serial number of a certificate, or the id of an identity
	// in audit records with an address behind it: ID@ADDRESS.
	ID, Name string
	// Last is up to 15 minutes earlier than the last read, unless that has brought a new value.
	First, Last time.Time
	// Version is the newest that the reader has read, or the one that it has confirmed if it
	// Confirms. It is 0 if the secret has no versions: then the reader has the present value if
	// Last is not before its change.
	Version  uint32
	Confirms bool
}

// Store notes readers and keeps them. Make it with New, and Run it.
type Store struct {
	host   domain.Host
	mounts *mount.Router
	tokens *token.Store
	log    *audit.Log
	ask    func(ctx context.Context, report proto.Message) proto.Message
	full   func() bool
	seen   memory
	// writing makes the leader write one piece after the other.
	writing sync.Mutex
}

// New returns the store of a node, which writes the audit log. Ask brings the leader a report and
// returns the answer, nil without one. Full reports whether the disks have no room for more; nil
// means never.
func New(host domain.Host, mounts *mount.Router, tokens *token.Store, log *audit.Log, ask func(ctx context.Context, report proto.Message) proto.Message, full func() bool) *Store {
	return &Store{host: host, mounts: mounts, tokens: tokens, log: log, ask: ask, full: full}
}

var recordKinds = engine.Declare(engine.RestoreNever, Prefix+"*")

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records: recordKinds,
		Sys:     s.routes(),
		Tidy:    []domain.Search{{Job: "readers", Every: time.Minute, Find: orphans}},
		Keep:    s.seen.keep,
		Answer:  s.answer,
	}
}

// Of returns who has read the secret whose record lies at a path of a mount, the last reader first.
// What was read in the last seconds may be missing.
func (s *Store) Of(v *state.View, mountPrefix, path string) ([]Reader, error) {
	r, err := load(v.Begin(false), mountPrefix+path, s.host.Node().Now())
	if err != nil {
		return nil, err
	}
	all := make([]Reader, len(r.Readers))
	for i, x := range r.Readers {
		all[i] = Reader{
			Kind: x.Kind, ID: x.Id, Name: x.Name, First: time.Unix(x.First, 0), Last: time.Unix(x.Last, 0),
			Version: x.Version, Confirms: x.Confirms,
		}
	}
	return all, nil
}

// orphans finds the readers of secrets that are gone. Those of a secret that nobody reads any more
// expire by themselves.
func orphans(v *state.View, _ time.Time) (found []string) {
	for path := range v.Scan(Prefix, "") {
		if v.RevisionOf(path[len(Prefix):]) == 0 {
			found = append(found, path)
		}
	}
	return found
}

// load returns the readers of a secret by the path of its record in the namespace: none if it is
// gone.
func load(tx *state.Tx, secret string, now time.Time) (*peerv1.ReadersRecord, error) {
	r, err := state.Read(tx, Prefix+secret, new(peerv1.ReadersRecord))
	if err != nil {
		return nil, err
	}
	for _, x := range slices.Concat(r.Readers, r.Departed) { // the time may have been set back since
		x.First -= tx.Older(Prefix + secret)
		x.Last -= tx.Older(Prefix + secret)
	}
	tidy(r, versionOf(tx.View, secret), now)
	return r, nil
}

// versionOf is the newest version of a secret, -1 if it is gone.
func versionOf(v *state.View, secret string) int64 {
	if x := v.Index(secret); x != nil {
		return int64(x.Version)
	}
	return -1
}

// tidy forgets who is silent, who has read another secret that was at the path before, and of too
// many the least recent.
func tidy(r *peerv1.ReadersRecord, newest int64, now time.Time) {
	r.Readers = slices.DeleteFunc(r.Readers, func(x *peerv1.Reader) bool {
		return int64(x.Version) > newest || now.Unix()-x.Last >= int64(silent/time.Second)
	})
	slices.SortStableFunc(r.Readers, func(a, b *peerv1.Reader) int { return cmp.Compare(b.Last, a.Last) })
	if n := len(r.Readers); n > Most {
		r.Forgotten += uint64(n - Most)
		r.Readers = r.Readers[:Most]
	}
}

// store writes the readers of a secret. They expire with the last one.
func store(tx *state.Tx, secret string, r *peerv1.ReadersRecord, now time.Time) error {
	tidy(r, versionOf(tx.View, secret), now)
	var last int64
	for _, x := range slices.Concat(r.Readers, r.Departed) {
		last = max(last, x.Last)
	}
	if last == 0 {
		return nil
	}
	return state.Write(tx, Prefix+secret, r, last+int64(silent/time.Second))
}

// add takes over what a reader has read or confirmed, and reports whether that is worth a write.
func add(r *peerv1.ReadersRecord, seen *peerv1.Reader) bool {
	i := slices.IndexFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == seen.Id })
	if i < 0 {
		if !rejoins(r, seen) {
			return false
		}
		r.Readers = append(r.Readers, proto.CloneOf(seen))
		return true
	}
	known := r.Readers[i]
	switch {
	case known.Confirms && !seen.Confirms:
		return false
	case seen.Confirms && (!known.Confirms || known.Version != seen.Version || known.Made != seen.Made), newer(seen.Version, seen.Made, known.Version, known.Made):
		known.Version, known.Made, known.Confirms = seen.Version, seen.Made, seen.Confirms
	case seen.Last-known.Last < int64(Again/time.Second):
		return false
	}
	known.Name, known.Last = seen.Name, max(known.Last, seen.Last)
	return true
}

// newer reports whether a version is newer than another. A secret that was removed and written
// again begins with version 1, which was made later then.
func newer(version uint32, made uint64, than uint32, thanMade uint64) bool {
	return version > than || made > thanMade
}
