package readers

import (
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// In memory, every loaded reader has the versions that it received. They are stored since format 7.

func decodeVersions(stored *peerv1.ReceivedVersions) (v Versions) {
	for _, r := range stored.GetRanges() {
		c := Certain
		if r.Possible {
			c = Possible
		}
		v = append(v, Range{r.First, r.Last, c})
	}
	return v
}

func encodeVersions(v Versions) *peerv1.ReceivedVersions {
	stored := new(peerv1.ReceivedVersions)
	for _, r := range v.bounded() {
		stored.Ranges = append(stored.Ranges, &peerv1.ReceivedVersions_Range{First: r.First, Last: r.Last, Possible: r.Certainty != Certain})
	}
	return stored
}

// extended returns stored versions together with others, and reports whether that adds any.
func extended(stored, more *peerv1.ReceivedVersions) (_ *peerv1.ReceivedVersions, changed bool) {
	before := decodeVersions(stored)
	after := before.Union(decodeVersions(more)).bounded()
	return encodeVersions(after), !slices.Equal(before, after)
}

// upTo is what a record from before format 7 says: it has only the highest version.
func upTo(highest uint32) Versions {
	if highest == 0 {
		return nil
	}
	return Between(1, highest, Possible).Union(Between(highest, highest, Certain))
}

// deriveReceived completes a reader from before format 7. Reads did not update the version of one
// that confirms or has signed off, and a writer's record does not say which fields it wrote.
func deriveReceived(x *peerv1.Reader, newest int64) {
	if x.Received != nil {
		return
	}
	received := upTo(x.Version)
	switch mayHaveConfirmed := x.Confirms || x.SignedOff != 0; {
	case x.Kind == Writer:
		received = Between(x.Version, x.Version, Possible)
	case x.Version == 0, x.Instance == "" && mayHaveConfirmed:
		received = Between(1, uint32(max(newest, 0)), Possible)
	}
	x.Received = encodeVersions(received)
}

// ReceivedSince says whether a reader of a secret without versions got the value that was written
// at a time.
func (r Reader) ReceivedSince(written time.Time) Certainty {
	written = written.Truncate(time.Second)
	// Reading a new value updates Last, unless the reader confirms, wraps or has signed off.
	isExact := r.State == Unconfirmed && !r.Wrapped
	switch {
	case r.Last.After(written):
		return Certain
	case isExact && r.Last.Add(clockError).Before(written), r.Latest().Before(written):
		return No
	}
	return Possible
}
