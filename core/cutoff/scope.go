package cutoff

import (
	"net/netip"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Scope tells what a selector matches. Plans and the gate both ask it, so they cannot disagree.
type Scope struct {
	*peerv1.Scope
	network netip.Prefix
}

// NewScope prepares a stored scope.
func NewScope(s *peerv1.Scope) *Scope {
	network, _ := netip.ParsePrefix(s.Network) // none without the term
	return &Scope{s, network}
}

// NamesIdentities reports whether there are terms about entities.
func (s *Scope) NamesIdentities() bool {
	return s.Entity != "" || s.Group != "" || s.Alias != "" || s.Spiffe != ""
}

// namesCredentials reports whether there are terms that name callers wherever they belong.
func (s *Scope) namesCredentials() bool { return s.Certificate != "" || s.Token != "" || s.Read != "" }

// NamesCallers reports whether there are terms about callers.
func (s *Scope) NamesCallers() bool {
	return s.NamesIdentities() || s.namesCredentials() || s.Network != "" || s.Origin != ""
}

// NamesLabels reports whether there are terms about the labels of secrets.
func (s *Scope) NamesLabels() bool {
	return s.Class != 0 || s.Owner != "" || s.Environment != "" || s.Sensitivity != ""
}

// NamesSecrets reports whether there are terms about secrets.
func (s *Scope) NamesSecrets() bool { return s.Mount != "" || s.NamesLabels() }

// Whole reports whether everything in a namespace is meant.
func (s *Scope) Whole() bool { return !s.NamesCallers() && !s.NamesSecrets() && s.Node == "" }

// Who is what selectors ask of a caller. Of an entity or a role by itself most fields are empty.
type Who struct {
	Namespace, ID, Origin string
	// Certificate is the name of one of the cluster, and Serial its access.FirstSerial.
	Certificate, Serial string
	Entity              *access.Entity
	// Created is the address that asked for a token, and From the one that calls now.
	Created, From netip.Addr
}

// WhoIs describes a caller, who may be nil.
func WhoIs(root *state.View, c *access.Caller) Who {
	if c == nil {
		return Who{}
	}
	w := Who{Namespace: c.Namespace, ID: c.ID, Origin: c.Origin, Entity: c.Entity}
	if c.Token == nil { // an auth method may judge each call
		w.Origin = c.Certifier
	}
	w.Created, _ = netip.AddrFromSlice(c.Token.GetAddress())
	if access.IsCertificate(c.Record) {
		w.Certificate, w.Serial = c.Name, access.FirstSerial(c.Record, root.Index(c.Record))
	}
	return w
}

// HasCaller reports whether a caller is selected, leaving aside whose token theirs was made with.
func (s *Scope) HasCaller(v *state.View, w *Who) bool {
	switch {
	case s.Canary != "" && w.Certificate == s.Canary:
		return true
	case !s.NamesCallers() && !s.Whole(),
		!s.namesCredentials() && !v.Encloses(s.Namespace, w.Namespace),
		s.Token != "" && s.Token != w.ID,
		s.Read != "" && !slices.Contains(s.Readers, w.ID),
		s.Certificate != "" && (w.Serial == "" || s.Certificate != w.Serial && !engine.Glob(s.Certificate, w.Certificate)),
		s.Network != "" && !s.network.Contains(w.Created) && !s.network.Contains(w.From),
		s.Origin != "" && (w.Namespace != s.Namespace || !Under(w.Origin, s.Origin)):
		return false
	}
	return !s.NamesIdentities() || w.Entity != nil && s.hasEntity(w.Entity)
}

func (s *Scope) hasEntity(e *access.Entity) bool {
	return (s.Entity == "" || s.Entity == e.ID || slices.Contains(e.Merged, s.Entity)) &&
		(s.Group == "" || slices.ContainsFunc(e.Subject.Groups, func(g policy.Named) bool { return g.ID == s.Group })) &&
		(s.Alias == "" || slices.ContainsFunc(e.Subject.Aliases, func(a policy.Alias) bool { return strings.EqualFold(a.Name, s.Alias) })) &&
		(s.Spiffe == "" || slices.ContainsFunc(e.Subject.Aliases, func(a policy.Alias) bool { return Under(a.Name, s.Spiffe) }))
}

// HasSecret reports whether the terms about secrets hold for a name in a mount. Without an index it
// has no labels.
func (s *Scope) HasSecret(v *state.View, mountPrefix, name string, x *engine.Index) bool {
	if !v.Inside(s.Namespace) || s.Mount != "" && (s.Mount != mountPrefix || !Under(name, s.Path)) {
		return false
	}
	if x == nil {
		return !s.NamesLabels()
	}
	return (s.Class == 0 || s.Class == x.Class) && (s.Owner == "" || s.Owner == x.Owner) &&
		(s.Environment == "" || s.Environment == x.Environment) && (s.Sensitivity == "" || s.Sensitivity == x.Sensitivity)
}

// HasTarget is HasSecret for what a call is about.
func (s *Scope) HasTarget(v *state.View, t mount.Target) bool {
	if t.Mount == nil || !t.Mount.Secrets() {
		return false
	}
	name := t.Rest
	switch {
	case t.Route.Reveals != nil:
		name = t.Route.Reveals.Record + t.Rest
	case t.Mount.Engine.Effects != nil: // people know leases and settings by their whole path
		name = strings.TrimRight(t.Route.Pattern, "*+") + t.Rest
	default: // every route of such an engine is about the credential that its path names
		if route := t.Mount.Engine.Revealing(); route != nil {
			name = route.Reveals.Record + t.Rest
		}
	}
	var x *engine.Index
	if s.NamesLabels() {
		labels, err := inventory.LabelsOf(v, t.Mount, name)
		if x = IndexOf(labels); err != nil {
			return true // nobody can tell that it is another
		}
	}
	return s.HasSecret(v, t.Mount.Prefix, name, x)
}

// IndexOf returns labels in the form that HasSecret takes.
func IndexOf(l engine.Labels) *engine.Index {
	return &engine.Index{Class: int32(l.Class), Owner: l.Owner, Environment: l.Environment, Sensitivity: l.Sensitivity}
}

// Under reports whether a path is a folder or lies in it. The empty folder has everything.
func Under(path, folder string) bool {
	rest, ok := strings.CutPrefix(path, strings.TrimSuffix(folder, "/"))
	return ok && (folder == "" || rest == "" || rest[0] == '/')
}
