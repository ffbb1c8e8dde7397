package person

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domain returns the routes.
func (s Store) Domain() domain.Domain {
	other := engine.Handle(engine.Read, "people", "read a person's roles, logins, certificates and invitations", s.read)
	self := engine.Handle(engine.Read, "people/self", "read the caller's roles, logins, certificates and invitations", s.readSelf)
	revoke := engine.Handle(engine.Write, "people/self/revoke", "revoke logins of the caller", s.revoke)
	other.Sudo, self.Open, revoke.Open = true, true, true
	return domain.Domain{Sys: engine.Administering(impact.Withdraws, other, self, revoke)}
}

func (s Store) read(ctx context.Context, call *engine.Call, in *conclavev1.PersonRequest) (*conclavev1.Person, error) {
	tx := state.Whole(call.Tx)
	m, err := s.People.ChooseEntity(tx, call.Now, in.Person)
	if err != nil {
		return nil, err
	}
	if m == nil || m.Entity == nil {
		return nil, fault.New(fault.NotFound, "nobody with this name has logged in or has a role; see 'conclave team show'")
	}
	return s.View(tx.View, call.Now, m.Entity, access.CallerOf(ctx))
}

func (s Store) readSelf(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Person, error) {
	caller := access.CallerOf(ctx)
	if twoperson.CheckPerson(caller) != nil { // a service or a child token must not end its owner's logins
		return nil, fault.New(fault.Denied, "permission denied: this requires a person's own login; log in with userpass, OIDC or LDAP")
	}
	home := caller.Home(state.Whole(call.Tx))
	e, err := s.Identities.Find(home.View.Begin(false), caller.Entity.ID)
	if err != nil {
		return nil, err
	}
	return s.View(home.View, call.Now, e, caller)
}

// revoke leaves certificates alone, or the thief of a login could lock an operator out.
func (s Store) revoke(ctx context.Context, call *engine.Call, in *conclavev1.RevokeLoginsRequest) (*conclavev1.RevokeLoginsResponse, error) {
	p, err := s.readSelf(ctx, call, nil)
	if err != nil {
		return nil, err
	}
	selected := slices.DeleteFunc(p.Logins, func(l *conclavev1.PersonCredential) bool {
		return in.Others && l.Current || !strings.HasPrefix(l.Id, in.Id)
	})
	tx := state.Whole(call.Tx)
	switch {
	case in.Others == (in.Id != ""):
		return nil, fault.New(fault.Invalid, "specify either id or others")
	case access.CallerOf(ctx).Namespace != tx.View.Namespace(): // a lost write is repeated in the request's namespace
		return nil, fault.New(fault.Invalid, "send this request in the namespace that you logged in to")
	case !in.Others && len(selected) != 1:
		return nil, fault.New(fault.NotFound, "%d of your logins have an ID that begins like this; see 'conclave whoami'", len(selected))
	}
	out := &conclavev1.RevokeLoginsResponse{Remains: []string{"Batch tokens and offline caches cannot be revoked. They work until they expire."}}
	const most = state.MaxChanged / 4
	if len(selected) > most {
		selected, out.Remains = selected[:most], append(out.Remains, "More logins remain. Repeat the command.")
	}
	for _, l := range selected {
		tx.Delete(token.Prefix + l.Id)
		call.RepeatAs(engine.Write, "/auth/token/revoke-accessor", "accessor", l.Id)
		out.Revoked++
	}
	for _, c := range p.Certificates {
		out.Remains = append(out.Remains, "The certificate "+c.Id+" stays valid. If its key is lost, an operator runs 'conclave operator cert revoke "+advice.Quote(c.Id)+"'.")
	}
	return out, nil
}
