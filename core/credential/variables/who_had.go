package variables

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Audience is who has had some values. Programs read whole secrets, so each reader of a version has
// all of its values.
type Audience struct {
	// Holders have one entry for the reads of each caller or instance, and one for their writes.
	Holders []readers.Holder
	// Gaps say who can be missing, and why.
	Gaps []string
}

// Wanted is what WhoHad searches for.
type Wanted struct {
	// Sources are fields, whose current values count also if they are settings. Their Credentials
	// count wherever they are or were stored.
	Sources []reference.Source
	// Within limits the search to one secret, unless it is the zero Place.
	Within reference.Place
}

// audienceSearch is one run of WhoHad.
type audienceSearch struct {
	*Query
	Wanted
	// matches accepts the credentials, and matchesKey also the keys inside them.
	matches, matchesKey Matcher
	holders             map[holderID]*readers.Holder
	gaps                gaps
	// since is when the oldest of the values first appeared.
	since time.Time
}

type holderID struct{ id, instance string }

// WhoHad returns the readers and writers of values, in all versions that the caller can read. It
// guards no record.
func (q *Query) WhoHad(ctx context.Context, wanted Wanted) (Audience, error) {
	var values [][]byte
	for _, source := range wanted.Sources {
		values = append(values, source.Credentials...)
	}
	own := NewSieve(values)
	if !q.Sieve.covers(values) {
		q.Sieve = own
	}
	s := &audienceSearch{Query: q, Wanted: wanted, matches: Matching(values), matchesKey: own.matches, holders: map[holderID]*readers.Holder{}, since: q.Now}
	all, err := s.searched(len(values) > 0)
	if err != nil {
		return Audience{}, err
	}
	for _, secret := range all {
		if err := ctx.Err(); err != nil {
			return Audience{}, fault.From(err)
		}
		if err := s.examine(secret); err != nil { // it must block neither an order nor a leak report
			s.gaps.add(gapDamaged, secret)
		}
	}
	lost, err := readers.Gaps(q.Tx.View, q.Now, s.since.Truncate(time.Second))
	s.gaps.lines = append(s.gaps.lines, lost...)
	a := Audience{Gaps: s.gaps.sentences()}
	for _, h := range s.holders {
		a.Holders = append(a.Holders, *h)
	}
	slices.SortFunc(a.Holders, func(a, b readers.Holder) int {
		return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Instance, b.Instance))
	})
	return a, err
}

// searched returns the secrets that the caller can read, beginning with those of the sources' team.
// A setting is searched only in its source, because equal settings are unrelated.
func (s *audienceSearch) searched(hasCredentials bool) (all []secretAt, err error) {
	places := []reference.Place{s.Within}
	if s.Within == (reference.Place{}) {
		places = nil
		for _, source := range s.Sources {
			places = append(places, source.Place)
		}
	}
	for _, p := range places {
		t, found := s.Mounts.Resolve(s.Tx.View, engine.Read, p.APIPath(), func(r *engine.Route) bool { return r.Reveals != nil })
		if !found {
			continue
		}
		secret := secretAt{p.Mount, t.Mount, t.Route.Reveals.Record + t.Rest}
		if s.Tx.View.Index(secret.record()) != nil && s.MayRead(p) == nil && !slices.Contains(all, secret) {
			all = append(all, secret)
		}
	}
	if s.Within != (reference.Place{}) || !hasCredentials {
		return all, nil
	}
	s.gaps.lines = append(s.gaps.lines, gapPurged)
	return s.appendReadable(all)
}

func (s *audienceSearch) appendReadable(sources []secretAt) ([]secretAt, error) {
	secrets, err := s.secrets()
	if err != nil {
		return nil, err
	}
	var near, far []secretAt
	team, _, _ := strings.Cut(s.Sources[0].Path, "/")
	for secret := range secrets {
		switch p, readable := secret.place(); {
		case !readable || !isSearched(secret.mount):
		case slices.ContainsFunc(sources, func(x secretAt) bool { return x.record() == secret.record() }):
		case !s.maySearch(p):
			s.gaps.lines = append(s.gaps.lines, gapUnreadable)
		case strings.HasPrefix(secret.name, team+"/"):
			near = append(near, secret)
		default:
			far = append(far, secret)
		}
	}
	return slices.Concat(sources, near, far), nil
}

func (s *audienceSearch) examine(secret secretAt) error {
	p, _ := secret.place()
	isSource := slices.ContainsFunc(s.Sources, func(x reference.Source) bool { return x.Place == p })
	if found, err := s.hasMatch(secret); err != nil || !found && !isSource {
		return err
	}
	t, err := s.timelineOf(secret)
	if err != nil {
		return err
	}
	if err := s.openValues(t); err != nil {
		return err
	}
	mayList := s.maySeeReaders(secret)
	for _, x := range t.values {
		switch c := s.certaintyOf(p, x); {
		case c == readers.No:
		case !mayList:
			s.gaps.add(gapHidden, t)
		default:
			s.addHolders(t, x, c)
		}
	}
	return nil
}

// hasMatch spares most secrets the work of a timeline. It notes the versions that it cannot search.
func (s *audienceSearch) hasMatch(secret secretAt) (found bool, err error) {
	matches := func(f engine.Field) bool { return len(matchField(f, s.matchesKey).Values) > 0 }
	if !secret.hasVersions() {
		fields, err := s.FieldsOf(secret.mount, secret.name)
		return slices.ContainsFunc(fields, matches), err
	}
	skim := s.skim(secret, s.Sieve)
	if skim.Intact && !skim.Found {
		return false, nil
	}
	retained, err := s.Versions(reference.Place{Mount: secret.mountPath, Path: secret.name})
	if err != nil {
		return false, err
	}
	opened := s.openable(secret, retained)
	if len(opened) < int(s.Tx.View.Index(secret.record()).Version) {
		s.gaps.add(gapGone, secret)
	}
	if !skim.Found {
		return false, nil
	}
	for _, v := range slices.Backward(opened) {
		fields, err := guard.Bookkeeping.Readers(secret.mount.Engine.Credentials).FieldsAt(s.callAbout(secret), v.Version)
		if found = slices.ContainsFunc(fields, matches); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

func matchField(f engine.Field, wanted Matcher) Copy {
	c := Copy{Guessable: true}
	c.match(slices.Concat(f.Secret, f.Public), wanted)
	return c
}

// certaintyOf says whether a stored value is a wanted one. A guessable value in another service can
// be equal by chance, and a key inside a text can be a mere ID.
func (s *audienceSearch) certaintyOf(p reference.Place, x *storedValue) readers.Certainty {
	isSource := func(source reference.Source) bool { return source.Place == p && (source.Field == x.Name || p.Static) }
	isNear := func(source reference.Source) bool { return serviceDirectory(source.Path) == serviceDirectory(p.Path) }
	switch c := matchField(x.Field, s.matches); {
	case x.isCurrent && slices.ContainsFunc(s.Sources, isSource):
	case len(matchField(x.Field, s.matchesKey).Values) == 0:
		return readers.No
	case c.isInside, c.Guessable && !slices.ContainsFunc(s.Sources, isNear):
		return readers.Possible
	}
	return readers.Certain
}

func (q *Query) maySeeReaders(s secretAt) bool {
	route := s.mount.Engine.Revealing()
	return route != nil && q.May(policy.Read, s.mountPath+"/"+route.Reveals.About+strings.TrimPrefix(s.name, route.Reveals.Record))
}

func (s *audienceSearch) addHolders(t *timeline, x *storedValue, most readers.Certainty) {
	for _, h := range t.holders(x, t.history.Readers) {
		h.Certainty = min(h.Certainty, most)
		id := holderID{h.ID, h.Instance}
		known := s.holders[id]
		if known == nil {
			s.holders[id] = &h
			continue
		}
		if h.Last.After(known.Last) {
			known.Last = h.Last
		}
		known.Certainty, known.State = max(known.Certainty, h.Certainty), max(known.State, h.State)
	}
	if x.made.Before(s.since) {
		s.since = x.made
	}
	s.gaps.addForgotten(t, x.made)
	if s.Now.Sub(x.made) >= readers.Memory {
		s.gaps.add(gapExpired, t)
	}
	if slices.ContainsFunc(x.Secret, isComposite) {
		s.gaps.add(gapEdited, t)
	}
	if s.isVariables(t.secretAt) && mayHaveBeenShown(x.Field) {
		s.gaps.add(gapSetting, t)
	}
}

// isComposite reports whether a credential is a text in which no password or key was recognized.
func isComposite(credential []byte) bool {
	return !bytes.Contains(credential, []byte("\n")) && bytes.ContainsAny(credential, `"',;`) || bytes.HasPrefix(credential, []byte("{"))
}

// MaxShown is the longest setting that is shown without a recorded read.
const MaxShown = 1024

// MayShow reports whether the console can show the value of a variable that is a setting. It
// ignores a declaration for a value that looks like a credential, because any developer can make
// one.
func MayShow(name, value string) bool {
	credentials, recognized := reference.Classify(name, []byte(value), "")
	generated := reference.InText(&conclavev1.Reference{Parts: []*conclavev1.ReferencePart{{Text: value}}}, "")
	return len(value) <= MaxShown && len(generated) == 0 && (len(credentials) == 0 || !recognized)
}

// mayHaveBeenShown allows for earlier declarations, and for releases that showed generated values.
func mayHaveBeenShown(f engine.Field) bool {
	texts := slices.Concat(f.Public, f.Secret)
	if f.Reference != nil || len(texts) == 0 {
		return false
	}
	credentials, _ := reference.Classify(f.Name, texts[0], "")
	return len(f.Secret) == 0 || len(credentials) == 0 || MayShow(f.Name, string(texts[0]))
}
