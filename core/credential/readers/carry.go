package readers

import (
	"cmp"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Writer is the kind of a reader that knows a value because it wrote it.
const Writer = "writer"

// WriterOf returns the writer of a version as a reader.
func WriterOf(w engine.VariableWriter, namespace string, written time.Time) Reader {
	return Reader{
		Kind: Writer, ID: Writer + ":" + cmp.Or(w.Entity, w.Name), Name: w.Name, First: written, Last: written,
		Who: &peerv1.Author{Namespace: namespace, EntityId: w.Entity},
	}
}

// Carry gives the copy of a secret the readers of its source, because they know the value. From and
// to are the paths of their records, and versions are those of the source that became 1, 2 and so
// on. Unless the secret was moved, the readers are stopped, so that no rotation of the copy waits
// for them. Instances confirm only the old path, so a move leaves them untracked.
//
// The copy has a new author, so the writers of the current values, each with the time of their
// write, become possible readers of all of it.
func Carry(tx *state.Tx, now time.Time, from, to string, versions []uint32, writers map[engine.VariableWriter]time.Time, moved bool) error {
	r, err := loadForCopy(tx, now, from, moved)
	if err != nil {
		return err
	}
	newest := uint32(len(versions))
	if r.UntrackedVersion != 0 {
		r.UntrackedVersion = newest
	}
	for _, x := range r.Readers {
		x.Version, x.Received = uint32(slices.Index(versions, x.Version)+1), encodeVersions(decodeVersions(x.Received).renumbered(versions))
	}
	for w, written := range writers {
		r.Readers = append(r.Readers, storedWriter(WriterOf(w, tx.View.Namespace(), written), newest, Possible))
	}
	return storeFor(tx, to, r, int64(newest), now)
}

// Holder is somebody who has had a value.
type Holder struct {
	Reader
	Certainty Certainty
}

// CarryField is Carry for a new secret with one field of another, which only its holders know.
func CarryField(tx *state.Tx, now time.Time, from, to string, holders []Holder) error {
	r, err := loadForCopy(tx, now, from, false)
	if err != nil {
		return err
	}
	knows := map[string]Certainty{}
	for _, h := range holders {
		knows[h.ID] = max(knows[h.ID], h.Certainty)
	}
	r.Readers = slices.DeleteFunc(r.Readers, func(x *peerv1.Reader) bool { return knows[x.Id] == No || x.Kind == Writer })
	for _, x := range r.Readers {
		x.Version, x.Received = 1, encodeVersions(Between(1, 1, knows[x.Id]))
	}
	for _, h := range holders {
		if h.Kind == Writer {
			r.Readers = append(r.Readers, storedWriter(h.Reader, 1, h.Certainty))
		}
	}
	return storeFor(tx, to, r, 1, now)
}

func storedWriter(w Reader, version uint32, c Certainty) *peerv1.Reader {
	return &peerv1.Reader{
		Kind: Writer, Id: w.ID, Name: w.Name, Who: w.Who, First: w.First.Unix(), Last: w.Last.Unix(), SignedOff: w.Last.Unix(),
		Version: version, Received: encodeVersions(Between(version, version, c)),
	}
}

// loadForCopy returns the readers of a secret with all of its instances archived.
func loadForCopy(tx *state.Tx, now time.Time, secret string, moved bool) (*peerv1.ReadersRecord, error) {
	tx.Guard(Prefix + secret)
	r, instances, err := loadAll(tx.View, secret, now)
	if err != nil {
		return nil, err
	}
	for _, x := range instances {
		if moved && x.SignedOff == 0 {
			untrack(r, x, versionOf(tx.View, secret))
		} else {
			archive(r, x)
		}
	}
	if moved {
		return r, nil
	}
	for _, x := range r.Readers {
		x.SignedOff, x.Confirms = x.Last, false
	}
	r.ForgottenInactive, r.UntrackedVersion = r.Forgotten, 0
	return r, nil
}
