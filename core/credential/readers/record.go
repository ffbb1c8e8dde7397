package readers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	// silent is Memory in seconds.
	silent = int64(Memory / time.Second)
	// outdated is how many versions behind a silent program must be to be dropped. One would not
	// do, because a change of any field makes a version.
	outdated = 10
)

// load returns the readers of a secret by the path of its record in the namespace: none if it is
// gone.
func load(tx *state.Tx, secret string, now time.Time) (*peerv1.ReadersRecord, error) {
	r, err := state.Read(tx, Prefix+secret, new(peerv1.ReadersRecord))
	if err != nil {
		return nil, err
	}
	older := tx.Older(Prefix + secret) // the time may have been set back since
	newest := versionOf(tx.View, secret)
	for _, x := range r.Readers {
		setBack(older, &x.First, &x.Last, &x.Expires, &x.SignedOff)
		deriveReceived(x, newest)
	}
	setBack(older, &r.ForgottenLast)
	if n := len(r.Readers); r.Forgotten > 0 && r.ForgottenLast == 0 && n > 0 { // releases dropped the least recent
		r.ForgottenLast = r.Readers[n-1].Last
	}
	expire(r, newest, now)
	return r, nil
}

func setBack(by int64, times ...*int64) {
	for _, t := range times {
		if *t != 0 {
			*t -= by
		}
	}
}

// store writes the readers of a secret. The record expires with its last reader.
func store(tx *state.Tx, secret string, r *peerv1.ReadersRecord, now time.Time) error {
	return storeFor(tx, secret, r, versionOf(tx.View, secret), now)
}

func storeFor(tx *state.Tx, secret string, r *peerv1.ReadersRecord, newest int64, now time.Time) error {
	if expire(r, newest, now); len(r.Readers) == 0 {
		return nil
	}
	trim(tx.View, r, now)
	expires := r.Readers[0].Last + silent
	if tx.View.Reaches(linksOf(secret), 1) || slices.ContainsFunc(r.Readers, func(x *peerv1.Reader) bool { return mayStillRun(x, newest) }) {
		expires = 0
	}
	return state.Write(tx, Prefix+secret, r, expires)
}

// versionOf is the newest version of a secret, -1 if it is gone.
func versionOf(v *state.View, secret string) int64 {
	if x := v.Index(secret); x != nil {
		return int64(x.Version)
	}
	if keepsReaders(secret) {
		return outdated // so that programs expire as people do
	}
	return -1
}

// keepsReaders reports whether the readers of a record outlast it. Deleting a role for identity
// tokens closes no session that was obtained with one.
func keepsReaders(secret string) bool { return strings.HasPrefix(secret, idtoken.RolesPrefix) }

// mayStillRun reports whether a reader can be a program that read the value once, at its start. One
// that confirms has promised to repeat that.
func mayStillRun(x *peerv1.Reader, newest int64) bool {
	return x.Kind != Person && !x.Wrapped && !x.Confirms && x.SignedOff == 0 && newest-int64(x.Version) < outdated
}

// expire drops silent readers, and those of another secret that was at the path before. It puts the
// last reader first.
func expire(r *peerv1.ReadersRecord, newest int64, now time.Time) {
	r.Readers = slices.DeleteFunc(r.Readers, func(x *peerv1.Reader) bool {
		return int64(x.Version) > newest || now.Unix()-x.Last >= silent && !mayStillRun(x, newest)
	})
	if int64(r.UntrackedVersion) > newest {
		r.UntrackedVersion = 0
	}
	slices.SortStableFunc(r.Readers, lastFirst)
}

func lastFirst(a, b *peerv1.Reader) int { return cmp.Compare(b.Last, a.Last) }

// trim drops what exceeds Most: first finished programs, then writers and people who signed off,
// then current readers. In each group, the least recent go first.
func trim(v *state.View, r *peerv1.ReadersRecord, now time.Time) {
	if len(r.Readers) <= Most {
		return
	}
	isCurrent := map[*peerv1.Reader]bool{}
	for _, x := range current(v, r.Readers, now) {
		isCurrent[x] = true
	}
	const finished, people, anyone = 0, 1, 2
	for group := finished; group <= anyone; group++ {
		for i := len(r.Readers) - 1; i >= 0 && len(r.Readers) > Most; i-- {
			x := r.Readers[i]
			isProgram := x.Kind != Person && x.Kind != Writer
			hasItsTurn := isProgram || group == people
			if group == anyone || !isCurrent[x] && hasItsTurn {
				r.Forgotten, r.ForgottenLast = r.Forgotten+1, max(r.ForgottenLast, x.Last)
				if !isRestarting(x, now) && (!isCurrent[x] || x.Kind == Person || x.Wrapped) {
					r.ForgottenInactive++
				}
				r.Readers = slices.Delete(r.Readers, i, i+1)
			}
		}
	}
}

// program is what the successive tokens of one program on one machine have in common.
type program struct{ entity, name, origin, parents, address string }

// runNumber ends the display names of the runs of a job, as in deploy-1042.
var runNumber = lazyregexp.New(`[-_.#/ ][0-9]+$`)

func programOf(x *peerv1.Reader) program {
	p := program{entity: x.Who.EntityId, name: runNumber.ReplaceAllString(x.Name, ""), address: string(x.Who.From)}
	if p.entity == "" {
		p.origin, p.parents = x.Who.Origin, strings.Join(x.Who.Parents, " ")
	}
	return p
}

// current omits the readers that signed off, and the expired or revoked tokens whose program has
// since read with another token. An ended token without a successor stays, because its program may
// still use the value. The readers are in order, the last one first.
func current(v *state.View, all []*peerv1.Reader, now time.Time) (found []*peerv1.Reader) {
	started := map[program]int64{} // the latest first read of each
	for _, x := range all {
		replaced := false
		if x.Kind == Token && x.Who != nil && !x.Wrapped {
			p := programOf(x)
			replaced = x.Instance == "" && started[p] >= x.Last && hasEnded(v, x, now)
			started[p] = max(started[p], x.First)
		}
		if !replaced && x.SignedOff == 0 {
			found = append(found, x)
		}
	}
	return found
}

func hasEnded(v *state.View, x *peerv1.Reader, now time.Time) bool {
	if x.Expires != 0 {
		return x.Expires <= now.Unix()
	}
	home, open := v.In(x.Who.Namespace)
	return open && !access.Lives(home.Index(token.Prefix+x.Id), now)
}

// add takes over what a reader has read or confirmed, and reports whether that is worth a write.
func add(r *peerv1.ReadersRecord, seen *peerv1.Reader) bool {
	i := slices.IndexFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == seen.Id && x.Instance == "" })
	if i < 0 {
		r.Readers = append(r.Readers, proto.CloneOf(seen))
		return true
	}
	known := r.Readers[i]
	changed := seen.Last-known.Last >= int64(again/time.Second) || known.Wrapped && !seen.Wrapped || known.Who == nil && seen.Who != nil
	if received, hasMore := extended(known.Received, seen.Received); hasMore {
		known.Received, changed = received, true
	}
	if known.SignedOff != 0 && (seen.Confirms || seen.Last > known.SignedOff) {
		known.SignedOff, known.Confirms, known.Untracked, changed = 0, false, false, true
	}
	isUnversioned := known.Version == 0 && known.Made == 0
	isLaterPlainRead := !seen.Wrapped && !seen.Confirms && seen.Last > known.Last
	switch {
	case known.Confirms && !seen.Confirms: // only the time of the read counts
	case seen.Confirms && (!known.Confirms || known.Version != seen.Version || known.Made != seen.Made), newer(seen.Version, seen.Made, known.Version, known.Made):
		known.Version, known.Made, known.Confirms, changed = seen.Version, seen.Made, seen.Confirms, true
	case isUnversioned && isLaterPlainRead: // see ReceivedSince
		changed = true
	}
	if changed {
		known.Name, known.Last, known.Wrapped = seen.Name, max(known.Last, seen.Last), known.Wrapped && seen.Wrapped
		// What a node recalls of a token that has ended has no origin or parents.
		if known.Who == nil || seen.Who.GetOrigin() != "" || len(seen.Who.GetParents())+len(seen.Who.GetCreators()) > 0 {
			known.Who = seen.Who
		}
	}
	return changed
}

// newer reports whether a version is newer than another. A secret that was removed and written
// again begins with version 1, which was made later then.
func newer(version uint32, made uint64, than uint32, thanMade uint64) bool {
	return version > than || made > thanMade
}
