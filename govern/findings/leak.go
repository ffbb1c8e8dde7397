package findings

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// The statuses of a leak. A state describes a copy, and a status describes the credential.
const (
	leakOpen    = "open"
	leakClosed  = "closed"
	leakUnknown = "unknown" // it depends on what the caller may not know
)

var leaks = []string{leakOpen, leakClosed, leakUnknown}

// closesAll is the Index.Description of a finding whose closure applies to all places.
const closesAll = "closes all places"

// closures has the statements that apply to every finding with a value. Only callers with sudo may
// see their effect on other findings, which shows that two values are equal.
type closures struct {
	byValue map[string][]*conclavev1.FindingClosure
	keys    chain
}

func loadClosures(v *state.View) (*closures, error) {
	tx := v.Begin(false)
	keys, err := loadChain(tx)
	if err != nil {
		return nil, err
	}
	all := &closures{map[string][]*conclavev1.FindingClosure{}, keys}
	for path, x := range v.Scan(findingPrefix, "") {
		if x.Description != closesAll {
			continue
		}
		f, _, err := loadWithSource(tx, path[len(findingPrefix):])
		if err != nil {
			return nil, err
		}
		if f == nil || len(f.Fingerprint) == 0 {
			continue
		}
		value := string(keys.lift(f.Fingerprint, f.Depth))
		all.byValue[value] = append(all.byValue[value], f.Closure)
	}
	return all, nil
}

// voidStatement ends the effect of a statement permanently, by clearing its finding ID. Removing
// the statement would tell its author about the match.
func (f *finding) voidStatement() {
	if stands(f.Closure) {
		f.Closure = proto.CloneOf(f.Closure) // the response has the original
		f.Closure.Finding = ""
	}
}

func stands(c *conclavev1.FindingClosure) bool { return c.GetFinding() != "" }

// has also counts void statements, and so does not depend on matches.
func (c *closures) has(f *finding) bool { return f.isWithin(f.Closure) || c.forValue(f) != nil }

// of returns the statement that applies to a finding, or nil.
func (c *closures) of(f *finding) *conclavev1.FindingClosure {
	if stands(f.Closure) && f.isWithin(f.Closure) {
		return f.Closure
	}
	if closure := c.forValue(f); stands(closure) {
		return closure
	}
	return nil
}

func (c *closures) forValue(f *finding) (found *conclavev1.FindingClosure) {
	if len(c.byValue) == 0 {
		return nil
	}
	for _, closure := range c.byValue[string(c.keys.lift(f.Fingerprint, f.Depth))] {
		if !stands(found) && f.isWithin(closure) {
			found = closure
		}
	}
	return found
}

func isValidElsewhere(m *match) bool { return m.ValidElsewhere }

// leak returns the status for someone who knows all matches.
func (f *finding) leak(stated *closures) string {
	if !f.MoreMatches && f.leakWith(f.Matches, stated.of(f)) == leakClosed {
		return leakClosed
	}
	return leakOpen
}

// leakWith returns the status for someone who knows only some matches. No statement closes the leak
// of a value that is in use.
func (f *finding) leakWith(known []*match, closure *conclavev1.FindingClosure) string {
	switch {
	case slices.ContainsFunc(known, isLive):
		return leakOpen
	case closure != nil, slices.ContainsFunc(known, func(m *match) bool { return isToken(m.Key) }):
		return leakClosed
	case slices.ContainsFunc(known, isValidElsewhere), len(known) > 0 && len(f.openAccounts(known)) > 0:
		return leakOpen
	case len(known) > 0:
		return leakClosed
	}
	return leakUnknown
}

func (f *finding) isPastRetention(now time.Time) bool {
	return f.Removed != 0 && now.Sub(time.Unix(f.Removed, 0)) >= retention
}

// hasExpired keeps open leaks, and statements on which other findings may depend.
func (f *finding) hasExpired(now time.Time, stated *closures) bool {
	return f.Announced == stateGone && f.isPastRetention(now) && f.leak(stated) == leakClosed && !f.Closure.GetAllPlaces()
}

// notCompared says why the value of a finding without matches may be a credential of this cluster.
func (f *finding) notCompared() string {
	switch {
	case len(f.Matches) > 0:
		return ""
	case len(f.Fingerprint) == 0:
		return "The report had no value, so nothing was compared."
	case !f.Compared:
		return "The value was not compared yet."
	case len(f.PublicKeySha256) > 0:
		return "Not compared: other namespaces, certificates that are not stored, PKI keys without an issuer, the keys of nodes and of the cluster's CA, " +
			"and client certificates that version 0.3.0 or earlier issued."
	case f.Class == "tls-cert" || f.Class == "ssh-key":
		return "The report had no public key, so certificates were not compared. An encrypted key matches only an identical copy."
	}
	return "Not compared: other namespaces, dynamic credentials, the previous passwords of static roles, batch, wrapping and enrollment tokens, " +
		"cubbyholes, and the credentials of auth methods and integrations."
}
