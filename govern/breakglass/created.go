package breakglass

import (
	"maps"
	"path"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// An order does not revoke the credentials that the selected callers have created, because services
// can depend on them. They are residual targets. See
// docs/internals/design/governance.md#created-credentials.

// createdPrefix precedes the record of such a target, so that its key differs from that of a
// selected credential.
const createdPrefix = "created/"

func isCreated(t *target) bool { return strings.HasPrefix(t.Record, createdPrefix) }

// noteCreator takes selected callers, by their names in a lineage.
func (f *search) noteCreator(names ...string) {
	if f.scope.NamesCallers() && f.has(order.Revoke, order.Disable, order.Quarantine) {
		for _, name := range names {
			f.creators[name] = true
		}
	}
}

// noteCredential takes a selected token or certificate. The other tokens of a token's entity are
// not selected.
func (f *search) noteCredential(c *access.Caller) {
	if c.Token != nil && c.Entity != nil {
		f.noteCreator(access.TokenIdentity+c.ID, access.AnyTokenOf(c.Self()))
	} else {
		f.noteCreator(c.Self())
	}
}

func (f *search) noteEntity(e *access.Entity) {
	for _, id := range append([]string{e.ID}, e.Merged...) {
		f.noteCreator(access.EntityIdentity + id)
	}
}

// findFormerCreators takes the selected callers whose credentials have expired or were revoked.
func (f *search) findFormerCreators(in *space) error {
	for _, id := range slices.Concat(f.scope.Tokens, f.scope.Readers) {
		if f.ids[id] {
			f.noteCreator(access.TokenIdentity + id)
		}
	}
	for _, name := range f.scope.Certificates {
		if f.ids[name] {
			f.noteCreator(access.CertificateIdentity + name)
		}
	}
	if f.scope.Origin == "" || !f.scope.Covers(in.View) {
		return nil
	}
	for record := range in.Scan(identity.EntitiesPrefix, "") {
		e, err := f.entity(in.View, path.Base(record), nil)
		if err != nil {
			return err
		}
		for m, role := range f.rolesOf(in, e) {
			if f.scope.HasCaller(f.root, &cutoff.Who{Namespace: in.Namespace(), Origin: m.Prefix + role, Entity: e}) {
				f.noteEntity(e)
			}
		}
	}
	return nil
}

// creatorIn returns the selected caller from which a lineage derives, or "".
func (f *search) creatorIn(lineage []string) string {
	return access.CreatorIn(lineage, func(name string) bool { return f.creators[name] })
}

// createdSearch is the search for created credentials in one namespace.
type createdSearch struct {
	*search
	in  *space
	may *readable
}

func (f *search) findCreated(in *space) error {
	if len(f.creators) == 0 {
		return nil
	}
	s := createdSearch{f, in, newReadable(f.rights, in, f.now)}
	f.reaches[in] = reach.Of(in.View, f.now, f.Tokens, reach.Subject{
		Is:       func(name string) bool { return f.creators[name] || f.creators[access.AnyTokenOf(name)] },
		Suspects: func(c *reach.Credential) bool { return f.creatorIn(c.Lineage) != "" || s.mayHaveEnrolled(c) },
	})
	for _, c := range f.reaches[in].Damaged {
		if c.Kind != reach.Certificate { // findRest lists those
			f.omit(whyUnreadable, in, string(c.Kind), c.ID, "")
		}
	}
	for _, c := range f.reaches[in].Credentials {
		if f.selected[in.Key(c.Record)] {
			continue
		}
		if creator := f.creatorIn(c.Lineage); creator != "" && !s.hasOtherAncestor(c) || s.mayHaveEnrolled(c) {
			s.addCreated(c.Record, c.ID, strings.TrimSpace(string(c.Kind)+" "+c.Name), creator, c.Revocation)
		}
	}
	for _, at := range slices.Sorted(maps.Keys(in.mounts)) {
		if roles := in.mounts[at].Engine.Auth.Roles; roles != nil && roles.Creators != nil {
			if err := s.findLogins(at, in.mounts[at]); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasOtherAncestor reports whether a token is the child of a credential that the selected callers
// have not created. It then only shares an entity or a certificate's name with them.
func (s createdSearch) hasOtherAncestor(c *reach.Credential) bool {
	if c.Kind != reach.Token {
		return false
	}
	child, err := s.Tokens.Caller(s.in.View, c.Record)
	if err != nil || len(child.Parents) == 0 {
		return false
	}
	home, record := access.Parent(s.in.View, child.Parents[len(child.Parents)-1])
	if x := home.Index(record); x == nil || x.Gone {
		return false
	}
	first, err := s.Tokens.Caller(home, record)
	return err == nil && s.creatorIn(first.Creators) == ""
}

// mayHaveEnrolled is for a certificate of an earlier release, which has recorded no creator.
func (s createdSearch) mayHaveEnrolled(c *reach.Credential) bool {
	if !c.IsEnrolled || len(c.Lineage) > 0 {
		return false
	}
	return s.mayWrite("sys/enrollment/tokens") || c.App != "" && s.mayWrite("sys/apps/"+c.App+"/credential")
}

func (s createdSearch) mayWrite(at string) bool {
	return slices.ContainsFunc(s.may.in(path.Dir(at)), func(x right) bool { return x.acl.Capabilities(x.from+at, s.now)&(policy.Create|policy.Update) != 0 })
}

// findLogins adds the passwords or SecretIDs of an auth method.
func (s createdSearch) findLogins(at string, m *mount.Mount) error {
	tx, roles := s.in.Begin(false).Below(m.Prefix), m.Engine.Auth.Roles
	for role := range tx.Scan(roles.Prefix, "") {
		records, shown, mayHaveIssued := []string{role}, at+"/"+role, false
		if roles.Proofs != nil {
			if s.selected[s.in.Key(m.Prefix+role)] { // the order revokes them
				continue
			}
			var err error
			if records, err = roles.Proofs(tx, role); err != nil {
				return err
			}
			mayHaveIssued = slices.ContainsFunc(roles.Credentials, func(suffix string) bool { return s.mayWrite(shown + suffix) })
		}
		for _, record := range records {
			lineage, _, err := roles.Creators(tx, role, record)
			creator := s.creatorIn(lineage)
			switch isDerived := creator != "" || len(lineage) == 0 && mayHaveIssued; {
			case err != nil:
				s.omit(whyUnreadable, s.in, kindRole, shown, "")
			case !isDerived || !access.Lives(s.in.Index(m.Prefix+record), s.now):
			case roles.Proofs == nil:
				s.addCreated(m.Prefix+record, shown, "user "+path.Base(role), creator, "conclave delete "+advice.Quote(shown)).Role = role
			default:
				revocation := "conclave write " + advice.Quote(shown+"/secret-id-accessor/destroy") + " secret_id_accessor=" + advice.Quote(path.Base(record))
				s.addCreated(m.Prefix+record, path.Base(record), kindSecretID+" "+shown, creator, revocation).Role = role
			}
		}
	}
	return nil
}

// addCreated takes an empty creator for a credential that has recorded none.
func (s createdSearch) addCreated(record, id, name, creator, revocation string) *target {
	t := newTarget(s.in, kindUnexpired, createdPrefix+record, id, name)
	if s.in.path != "" {
		revocation += " --namespace " + advice.Quote(s.in.path)
	}
	origin := "it derives from a selected caller"
	if creator == "" {
		origin = "an earlier version did not record its creator, and a selected caller may create it"
	}
	t.Creator, t.Shown.Status, t.Shown.Detail = creator, order.Residual, origin+"; to revoke it, run '"+revocation+"'"
	s.created[s.in.Key(record)] = true
	s.createdTargets = append(s.createdTargets, t)
	return t
}

// isHeldByCreatedBatch reports whether a lease belongs to a batch token that the order revokes
// because a selected caller created it.
func (f *search) isHeldByCreatedBatch(in *space, lease string, holder token.Holder) (bool, error) {
	at, mark := state.RecordOf(holder.Name)
	if isStored := mark == state.HolderSelf && at.Path != ""; isStored || len(f.creators) == 0 {
		return false, nil
	}
	r, err := state.Read(in.Begin(false), mount.Leases+lease, new(peerv1.LeaseRecord))
	return f.creatorIn(r.GetCreators()) != "", err
}
