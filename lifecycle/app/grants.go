package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Grant lets an app read one secret besides its directory, or use one role.
type Grant struct {
	// Path is an API path, such as secret/data/web/shared/prod/smtp.
	Path string
	// Labeled restricts the grant to a secret with the app's environment label.
	Labeled bool
	// Kind is that of a role that issues credentials at Path; see reference.Issuers.
	Kind string
}

// formerRole is the kind of a grant that remains after the last reference to a leased role, so that
// running programs can still revoke their leases. It issues nothing.
const formerRole = "former"

// GrantFor returns what an app needs for the target of a reference.
func GrantFor(p *conclavev1.ReferencePart) Grant {
	return Grant{reference.APIPath(p), !p.Static, p.Kind}
}

// GrantsOf returns the grants of the app OWNER/NAME/ENVIRONMENT. A missing app has none.
func GrantsOf(tx *state.Tx, id string) ([]Grant, error) {
	record, err := state.Read(tx, Prefix+id, new(peerv1.AppRecord))
	var grants []Grant
	for _, g := range record.GetGrants() {
		if g.Kind != formerRole {
			grants = append(grants, Grant{g.Path, g.Labeled, g.Kind})
		}
	}
	return grants, err
}

// SetGrants replaces the grants of an app in the transaction of call, which may be of any mount.
// The caller in ctx must hold those that are added. Call it once for an app in a transaction.
func (s *Store) SetGrants(ctx context.Context, call *engine.Call, id string, grants []Grant) error {
	r := s.newRequest(ctx, call, false)
	if err := r.load(id); err != nil {
		return err
	}
	var next, added []*peerv1.AppGrant
	for _, g := range grants {
		same := func(x *peerv1.AppGrant) bool { return g == Grant{x.Path, x.Labeled, x.Kind} }
		switch i := slices.IndexFunc(r.record.Grants, same); {
		case slices.ContainsFunc(next, same):
		case i >= 0:
			next = append(next, r.record.Grants[i])
		case r.record.App == nil:
			return fault.New(fault.NotFound, "the app %s does not exist; run '%s'", r.id, r.scope().Command("app create"))
		default:
			x, err := r.newGrant(g)
			if err != nil {
				return err
			}
			next, added = append(next, x), append(added, x)
		}
	}
	if added != nil {
		if err := cmp.Or(r.permitGrants(r.record.App, added), r.checkDenies(added)); err != nil {
			return err
		}
	}
	changed := added != nil
	for _, g := range r.record.Grants {
		if g.Kind != formerRole && !slices.Contains(next, g) {
			StateRemoval(call, id, g.Path)
			changed = true
		}
	}
	if !changed {
		return nil
	}
	if err := r.replaceGrants(next); err != nil {
		return err
	}
	applied, err := r.applyGrants()
	if applied {
		r.note(update, "policy", policyName(r.record.App), "")
		r.auditChanges([]string{policyName(r.record.App)})
	}
	return err
}

// StateRemoval is for a replay of lost writes, which names a write of an app and never sends it.
func StateRemoval(call *engine.Call, id, target string) {
	call.RepeatAs(engine.Write, "/sys/apps/"+id, "unset_reference_to", target)
}

// CallerWithGrants returns a caller with only the policy of an app. It returns nil if the grants do
// not decide that policy.
func (s *Store) CallerWithGrants(call *engine.Call, id string) (*access.Caller, error) {
	r := s.newRequest(context.Background(), call, false)
	if err := r.load(id); err != nil || r.record.App == nil {
		return nil, err
	}
	if isGenerated, err := r.hasGeneratedPolicy(); !isGenerated {
		return nil, err
	}
	return s.tokens.CallerBy(r.tx, &peerv1.TokenRecord{Policies: []string{policyName(r.record.App)}}, "", "")
}

// hasGeneratedPolicy is false after the policy was edited directly or deleted.
func (r *request) hasGeneratedPolicy() (bool, error) {
	text, err := r.digest(access.PoliciesPrefix + policyName(r.record.App))
	return text != nil && slices.Equal(text, r.record.PolicyDigest), err
}

// replaceGrants keeps a former role for each leased one that the app loses.
func (r *request) replaceGrants(next []*peerv1.AppGrant) error {
	before, err := variables.WithSets(r.tx, r.record.Grants)
	if err != nil {
		return err
	}
	for _, g := range before {
		isKept := slices.ContainsFunc(next, func(x *peerv1.AppGrant) bool { return x.Path == g.Path })
		if !isKept && (g.Kind == formerRole || reference.IssuerOf(g.Kind).Leased) {
			next = append(next, &peerv1.AppGrant{Path: g.Path, Kind: formerRole})
		}
	}
	slices.SortStableFunc(next, func(a, b *peerv1.AppGrant) int { return cmp.Compare(a.Path, b.Path) })
	r.record.Grants = next
	return nil
}

func (r *request) newGrant(g Grant) (*peerv1.AppGrant, error) {
	m, rest := r.mounts.Of(r.tx.View, g.Path)
	switch {
	case m == nil || !m.Secrets() && g.Kind != reference.Token:
		return nil, invalid("%q is not in a secrets engine; run 'conclave mount list'", g.Path)
	case strings.ContainsAny(g.Path, "*+{}") || strconv.Quote(g.Path) != `"`+g.Path+`"`:
		return nil, invalid("an app cannot be granted %q; choose a path without wildcards, braces, quotes and backslashes", g.Path)
	}
	x := &peerv1.AppGrant{Path: g.Path, Labeled: g.Labeled, Kind: g.Kind}
	if name, ok := strings.CutPrefix(rest, "data/"); ok && m.Engine.Type == "kv" {
		x.MetadataPath = strings.TrimSuffix(g.Path, rest) + "metadata/" + name
		if set := variables.AppOf(r.tx.View, reference.Place{Mount: strings.TrimSuffix(g.Path, "/"+rest), Path: name}); variables.IsSet(r.tx.View, set) {
			x.Set = set
			return x, r.admitIncluder(set)
		}
	}
	return x, nil
}

// applyGrants saves the grants, and puts them into the policy unless it was edited or deleted.
func (r *request) applyGrants() (applied bool, err error) {
	a := r.record.App
	isGenerated, err := r.hasGeneratedPolicy()
	if err != nil {
		return false, err
	}
	if !isGenerated {
		r.call.Warn("The app's access is unchanged, because its policy %s was edited directly or deleted; '%s' restores it", policyName(a), r.scope().Command("app create --overwrite"))
		r.record.PolicyDigest = nil // the former text has other grants, so it must count as an edit too
		return false, r.save()
	}
	if err := r.storePolicy(a); err != nil {
		return false, err
	}
	return true, r.save()
}

// permitGrants verifies that the caller can pass access on, and holds the grants.
func (r *request) permitGrants(a *conclavev1.App, grants []*peerv1.AppGrant) error {
	by := access.CallerOf(r.ctx)
	if by == nil {
		return access.ErrAnonymous
	}
	grants, err := variables.WithSets(r.tx, grants)
	if err != nil {
		return err
	}
	for _, g := range grants {
		if g.Kind == formerRole {
			continue
		}
		p, err := policy.Parse(policyName(a), []byte(grantRules(a, access.CalledBy(r.ctx).From, g)))
		if err != nil {
			return err
		}
		if covers, _ := by.ACL.Covers(p, r.call.Now); !covers && g.Kind != "" {
			return denied("the app would have more access than you; 'conclave team create %s --short-lived' gives developers these rules: %s", advice.Quote(a.Owner), strings.Join(strings.Fields(grantRules(a, "", g)), " "))
		} else if !covers || r.isDenied(g) {
			return denied("the app would have more access than you; you need read on %s", strings.TrimSuffix(g.Path+" and "+g.MetadataPath, " and "))
		}
	}
	return cutoff.AdmitDelegation(by)
}

// isDenied also finds the deny that a scheduled value inherits, which no comparison of rules shows.
func (r *request) isDenied(g *peerv1.AppGrant) bool {
	acl := access.CallerOf(r.ctx).ACL
	if g.Kind != "" || !acl.HasDeny() {
		return false
	}
	read := r.mounts.Request(r.tx.View, access.CalledBy(r.ctx).From, g.Path, policy.Read, r.call.Now)
	read.Environments = []string{} // a deny applies to all
	q, err := r.mounts.Question(acl, read, nil)
	return err != nil || acl.Decide(&q.Question).Reason == policy.Denied
}

func rule(path, capabilities, environment string) string {
	if environment != "" {
		environment = fmt.Sprintf("  environment  = %q\n", environment)
	}
	return fmt.Sprintf("path %q {\n  capabilities = [%s]\n%s}\n", path, capabilities, environment)
}

func grantRules(a *conclavev1.App, from string, g *peerv1.AppGrant) string {
	revoke := rule(from+"sys/leases/revoke/"+g.Path+"/*", `"update"`, "")
	switch issuer := reference.IssuerOf(g.Kind); {
	case issuer.Leased:
		return rule(from+g.Path, `"read"`, "") + revoke
	case g.Kind == formerRole:
		return revoke
	case issuer.Verb == "write":
		return rule(from+g.Path, `"update"`, "")
	}
	environment := ""
	if g.Labeled {
		environment = a.Environment
	}
	text := rule(from+g.Path, `"read"`, environment)
	if g.MetadataPath != "" {
		text += rule(from+g.MetadataPath, `"read"`, environment)
	}
	return text
}

// policyWithGrants restricts single rules to the environment, because static credentials have no
// labels.
func policyWithGrants(a *conclavev1.App, from string, grants []*peerv1.AppGrant) string {
	metadata := from + a.Mount + "/metadata/" + idOf(a)
	parts := []string{
		"# Written by \"conclave app create\". To grant more, use its --policy flag.\n",
		rule(from+a.Mount+"/data/"+idOf(a)+"/*", `"read"`, a.Environment),
		rule(metadata+"/*", `"read", "list"`, a.Environment),
		rule(metadata, `"list"`, a.Environment),
		"\n# The secrets that the app's variables refer to.\n",
	}
	for _, g := range grants {
		parts = append(parts, grantRules(a, from, g))
	}
	return strings.Join(parts, "")
}
