// Package reach says which credentials an identity holds or has created, and whose reads it
// therefore knows. A leaver's report and a break-glass plan are views of it. See
// docs/internals/design/access.md#reach.
package reach

import (
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Relation says what a subject has to do with a credential.
type Relation uint8

// The relations.
const (
	Unrelated Relation = iota
	// Suspected credentials record no creator, and the subject may have one of them.
	Suspected
	// Created credentials are somebody else's, but their creator has seen them.
	Created
	Held
)

// Subject selects identities.
type Subject struct {
	// Is takes the name of an identity in a lineage; see access.Caller.Self.
	Is func(identity string) bool
	// Suspects can be nil. It must not keep its argument.
	Suspects func(*Credential) bool
}

// Reach is what a subject can use in one namespace.
type Reach struct {
	// Credentials are valid, and Damaged cannot be read. The latter have only a kind, ID and
	// record.
	Credentials, Damaged []*Credential

	subject Subject
	created map[string]bool
}

// Of examines the credentials of some kinds, or of all.
func Of(v *state.View, now time.Time, tokens *token.Store, subject Subject, kinds ...Kind) *Reach {
	r := &Reach{subject: subject, created: map[string]bool{}}
	for _, s := range suppliers {
		if len(kinds) > 0 && !slices.Contains(kinds, s.kind) {
			continue
		}
		describe, c := s.begin(v), new(Credential)
		for record := range v.Sweep(s.prefix) {
			if !access.Lives(record.Index, now) {
				continue
			}
			*c = Credential{Kind: s.kind, ID: record.Path[len(s.prefix):], Record: record.Path}
			if err := describe(c, record); err != nil {
				r.Damaged = append(r.Damaged, new(*c))
			} else if c.Relation = subject.relationTo(c); c.Relation != Unrelated && (c.Kind != Token || !TokenHasEnded(v, now, tokens, c.Record)) {
				c.Revocation = c.revocation()
				r.Credentials, r.created[c.ID] = append(r.Credentials, new(*c)), c.Relation == Created
			}
		}
	}
	return r
}

func (s Subject) relationTo(c *Credential) Relation {
	switch {
	case c.Holder != "" && s.Is(access.EntityIdentity+c.Holder):
		return Held
	case slices.ContainsFunc(c.Creators, s.Is):
		return Created
	case s.Suspects != nil && s.Suspects(c):
		return Suspected
	}
	return Unrelated
}

// TokenHasEnded reports whether a stored token was revoked with its role or its parent.
func TokenHasEnded(v *state.View, now time.Time, tokens *token.Store, record string) bool {
	caller, err := tokens.Caller(v, record)
	return err == nil && (caller == nil || !caller.Stands(v, now))
}

// Knows says whether the subject knows what a reader got. That is possible for a credential that it
// has created, also after its revocation. A nil Reach knows nothing.
func (r *Reach) Knows(reader readers.Reader) readers.Certainty {
	if r == nil {
		return readers.No
	}
	switch entity := reader.Who.GetEntityId(); {
	case entity != "" && r.subject.Is(access.EntityIdentity+entity):
		return readers.Certain
	case inject.Off("reads-of-created"):
	case slices.ContainsFunc(reader.Who.GetCreators(), r.subject.Is), r.created[reader.Caller()]: // 0.6.0 recorded no creators
		return readers.Possible
	}
	return readers.No
}
