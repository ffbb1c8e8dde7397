package readers

import (
	"bytes"
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// InstancesPrefix has one record for each running program, at IDENTITY/ID. The GoneAt of its
	// index is when archiveDue has to open it.
	InstancesPrefix = "core/instances/"
	// LinksPrefix has an empty record for each secret of each instance, at SECRET//IDENTITY/ID.
	LinksPrefix = "core/instance-links/"

	// MaxInstances limits the records of one identity in a namespace, and MaxUses the secrets of
	// one instance.
	MaxInstances, MaxUses = 10_000, 1_000
	// SilenceLimit is how long the record of a silent instance is kept.
	SilenceLimit = 7 * 24 * time.Hour
	// temporarySilence is that of a program that cannot sign off, such as a pull request's.
	temporarySilence = time.Hour
	// A confirmation or a read that changes nothing is stored only after these periods. Daily
	// confirmations are stored, so the reads after a restart of the cluster are not.
	confirmAgain, readAgain = 12 * time.Hour, 36 * time.Hour
)

var errInstances = fault.New(fault.Exhausted, "this identity has reached the limit of %d instances, so rotations wait for their whole grace period; "+
	"use more identities, and stop programs with SIGTERM so that they sign off", MaxInstances)

type instance struct {
	*peerv1.InstanceRecord
	// key is IDENTITY/ID.
	key string
}

// identityOf names the owner of an instance. For a token it is the entity, so that the instance
// survives a new login.
func identityOf(x *peerv1.Reader) string {
	if x.Kind != Instance && x.Who.GetSerial() == "" && x.Who.GetEntityId() != "" {
		return x.Who.EntityId
	}
	return callerOf(x.Id)
}

func keyOf(x *peerv1.Reader) string { return identityOf(x) + "/" + x.Instance }

// linksOf ends in a separator that no path of a secret contains.
func linksOf(secret string) string { return LinksPrefix + secret + "//" }

func isFull(v *state.View, caller *peerv1.Reader) bool {
	return v.Reaches(InstancesPrefix+identityOf(caller)+"/", MaxInstances)
}

func sameCaller(a, b *peerv1.Reader) bool {
	return a.Id == b.Id && bytes.Equal(a.Who.GetFrom(), b.Who.GetFrom())
}

func seconds(d time.Duration) int64 { return int64(d / time.Second) }

// loadInstance returns an instance without a Caller if there is no record.
func loadInstance(tx *state.Tx, key string) (instance, error) {
	r, err := state.Read(tx, InstancesPrefix+key, new(peerv1.InstanceRecord))
	if err != nil {
		return instance{}, err
	}
	if r.Uses == nil {
		r.Uses = map[string]*peerv1.InstanceRecord_Use{}
	}
	for _, u := range r.Uses {
		if u.Received == nil {
			u.Received = encodeVersions(upTo(u.Highest))
		}
	}
	if older := tx.Older(InstancesPrefix + key); older != 0 && r.Caller != nil {
		setBack(older, &r.Caller.First, &r.Caller.Last, &r.Caller.Expires, &r.Caller.SignedOff)
		setBack(older, &r.Reported, &r.Asked, &r.FinishedAt)
		if r.Grant != nil {
			setBack(older, &r.Grant.Time)
		}
		for _, u := range r.Uses {
			setBack(older, &u.First, &u.Stopped)
		}
	}
	return instance{r, key}, nil
}

// isRemoved reports whether the secret that was used is gone. Another one may be at its path.
func isRemoved(v *state.View, secret string, u *peerv1.InstanceRecord_Use) bool {
	return int64(u.Highest) > versionOf(v, secret)
}

// use returns the instance's entry for a secret, and adds it if necessary.
func (in instance) use(tx *state.Tx, secret string, first int64, now time.Time) (*peerv1.InstanceRecord_Use, error) {
	if u := in.Uses[secret]; u == nil || isRemoved(tx.View, secret, u) {
		in.Uses[secret] = &peerv1.InstanceRecord_Use{First: first}
	}
	if link := linksOf(secret) + in.key; tx.View.RevisionOf(link) == 0 {
		if _, added, _ := tx.Get(link); !added { // an entry without a link is that of a purged secret
			in.Uses[secret] = &peerv1.InstanceRecord_Use{First: first}
		}
		tx.Put(link, new(engine.Record))
	}
	if x := tx.View.Index(Prefix + secret); x != nil && x.Expires == 0 {
		return in.Uses[secret], nil
	}
	// Orders and offboarding find the secrets that were read by scanning Prefix.
	r, err := load(tx, secret, now)
	if err != nil {
		return nil, err
	}
	return in.Uses[secret], state.Write(tx, Prefix+secret, r, 0)
}

// due is when an entry moves to its secret's record. For nil, it is when the instance is deleted.
func (in instance) due(u *peerv1.InstanceRecord_Use) int64 {
	if stopped := cmp.Or(u.GetStopped(), in.Caller.SignedOff); stopped != 0 {
		return stopped + seconds(RestartTime)
	}
	if in.Program.GetTemporary() {
		return in.Caller.Last + seconds(temporarySilence)
	}
	return in.Caller.Last + seconds(SilenceLimit)
}

func (in instance) save(tx *state.Tx) error {
	due := in.due(nil)
	for _, u := range in.Uses {
		due = min(due, in.due(u))
	}
	return state.WriteIndexed(tx, InstancesPrefix+in.key, in.InstanceRecord, engine.Index{GoneAt: due, Owner: in.App})
}

func (in instance) stop(now int64) {
	in.Caller.SignedOff = now
	for _, u := range in.Uses {
		u.Stopped = cmp.Or(u.Stopped, now)
	}
}

// reader returns the instance as a reader of one secret.
func (in instance) reader(u *peerv1.InstanceRecord_Use) *peerv1.Reader {
	x := proto.CloneOf(in.Caller)
	x.First, x.Last, x.SignedOff = u.First, cmp.Or(u.Stopped, x.Last), u.Stopped
	x.Version, x.Highest, x.Confirms, x.Unread = u.Version, u.Highest, u.Confirmed, u.Unread
	x.Received = cmp.Or(u.Received, encodeVersions(nil))
	return x
}

// instancesOf returns the instances of a secret, including those that stopped within RestartTime.
// Their keys must end with suffix.
func instancesOf(v *state.View, secret, suffix string) (all []*peerv1.Reader, err error) {
	tx, links := v.Begin(false), linksOf(secret)
	for link := range v.Scan(links, "") {
		if !strings.HasSuffix(link, suffix) {
			continue
		}
		in, err := loadInstance(tx, link[len(links):])
		if err != nil {
			return nil, err
		}
		if u := in.Uses[secret]; u != nil && !isRemoved(v, secret, u) {
			all = append(all, in.reader(u))
		}
	}
	return all, nil
}

// addInstanceRead stores a read in the record of its instance, and returns how many bytes change.
// What that record cannot take goes to r, the record of the secret.
func addInstanceRead(tx *state.Tx, secret string, r *peerv1.ReadersRecord, seen *peerv1.Reader, now time.Time) (size int, archived bool, err error) {
	// Most reads add nothing. Guarding them would conflict with confirmations.
	in, err := loadInstance(tx.View.Begin(false), keyOf(seen))
	if err != nil || in.covers(tx.View, secret, seen) && sameCaller(in.Caller, seen) {
		return 0, false, err
	}
	if in, err = loadInstance(tx, in.key); err != nil {
		return 0, false, err
	}
	switch {
	case in.Caller == nil && wasArchived(r, seen, now):
		return 0, seen.Last > r.ForgottenLast && archive(r, seen), nil
	case in.Caller == nil && isFull(tx.View, seen), in.Uses[secret] == nil && len(in.Uses) >= MaxUses:
		return 0, untrack(r, seen, versionOf(tx.View, secret)), nil
	case in.Caller == nil:
		in.Caller = proto.CloneOf(seen)
		in.Caller.Received = nil // each use has its own
	case !sameCaller(in.Caller, seen): // an order must find this token and address too
		if archived = archive(r, seen); in.covers(tx.View, secret, seen) {
			return 0, archived, nil
		}
	}
	u, err := in.use(tx, secret, seen.First, now)
	if err != nil {
		return 0, false, err
	}
	if u.Stopped = cmp.Or(u.Stopped, in.Caller.SignedOff); seen.Last > max(u.Stopped, in.Caller.SignedOff) {
		u.Stopped, in.Caller.SignedOff = 0, 0
	}
	u.Received, _ = extended(u.Received, seen.Received)
	u.Highest, in.Caller.Last = max(u.Highest, seen.Version), max(in.Caller.Last, seen.Last)
	return proto.Size(in.InstanceRecord), archived, in.save(tx)
}

// covers reports whether a read adds nothing to the record.
func (in instance) covers(v *state.View, secret string, seen *peerv1.Reader) bool {
	u := in.Uses[secret]
	if u != nil && v.RevisionOf(linksOf(secret)+in.key) == 0 { // a node can report a read after the purge
		return u.Confirmed && seen.Last <= u.First
	}
	if u == nil || isRemoved(v, secret, u) {
		return false
	}
	_, hasMore := extended(u.Received, seen.Received)
	return !hasMore && seen.Version <= u.Highest && seen.Last <= cmp.Or(u.Stopped, in.Caller.Last+seconds(readAgain))
}

// orphanedLinks finds the links of secrets that are gone.
func orphanedLinks(v *state.View) (found []string) {
	for link := range v.Scan(LinksPrefix, "") {
		if secret, _, _ := strings.Cut(link[len(LinksPrefix):], "//"); v.RevisionOf(secret) == 0 {
			found = append(found, link)
		}
	}
	return found
}
