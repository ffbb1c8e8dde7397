package effective

import (
	"fmt"
	"path"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// BatchTokens is in every Graph.NotCovered.
const BatchTokens = "Batch tokens are not stored, and keep the policies that they were issued with."

// Withdrawal says how to repeat the removal of an assignment after lost writes.
type Withdrawal struct {
	// Namespace is a path from the root.
	Namespace string
	// Requests are lines of package withdrawal. Without any, a replay names the removal.
	Requests []string
}

// withdrawalOf prefers the requests that a manager has recorded. The others have the effect that a
// replay gives to the same change by a request.
func withdrawalOf(at placedLink, managed *engine.Call) (w Withdrawal, err error) {
	for _, f := range managed.Facts {
		if f.Name == withdrawal.Field {
			w.Requests = append(w.Requests, f.Value)
		}
	}
	add := func(verb engine.Verb, path string, parameters ...string) {
		w.Requests = append(w.Requests, withdrawal.Line(string(verb), "/"+path, parameters...))
	}
	switch {
	case len(w.Requests) > 0:
	case at.kind == rolePolicy:
		add(engine.Write, at.holder)
	case at.kind == tokenRolePolicy:
		add(engine.Write, tokenRoles+at.holder)
	case at.kind == entityPolicy:
		add(engine.Write, "identity/entity/id/"+at.holder)
	case at.kind == shared:
		s := at.share()
		add(engine.Delete, sharing.Path+s.Secret, "with", s.Receiver)
	case at.kind == credential && access.IsCertificate(at.holder):
		serial, _, _ := strings.Cut(strings.TrimPrefix(at.holder, access.CertificatesPrefix), "/")
		add(engine.Delete, "sys/certificates/"+serial)
	case at.kind == credential:
		add(engine.Write, "auth/token/revoke-accessor", "accessor", token.AccessorOf(at.holder))
	}
	w.Namespace, err = at.in.View.Path()
	return w, err
}

func (l placedLink) share() sharing.Share {
	for _, all := range l.in.shares {
		if i := slices.IndexFunc(all, func(s sharing.Share) bool { return s.Record == l.holder }); i >= 0 {
			return all[i]
		}
	}
	return sharing.Share{}
}

// journalRemoval records the end of a share or a service token, whose beginning the journal has.
func (g *Graph) journalRemoval(tx *state.Tx, at placedLink, by string) error {
	e, record, what := &journal.Entry{By: by}, "", ""
	switch {
	case at.kind == shared:
		s := at.share()
		m, name := g.store.Mounts.Of(tx.View, s.Secret)
		e.Object, record = sharing.Path+s.Secret, m.Prefix+name
		what = "stopped sharing " + journal.Title(name) + " with " + g.store.People.NameByID(tx, g.Now, s.Receiver)
	case at.kind == credential && !access.IsCertificate(at.holder):
		id := app.TokenOwner(tx.View, token.IndexOf(tx.View.Index(at.holder)).Origin)
		t, err := state.Read(tx.View.Begin(false), at.holder, new(peerv1.TokenRecord))
		if id == "" || err != nil {
			return err
		}
		e.Object, record = "sys/apps/"+id+"/tokens/"+token.AccessorOf(at.holder), teams.AppsPrefix+id
		what = fmt.Sprintf("revoked the service token %s of %s (%s)", t.DisplayName, path.Dir(id), path.Base(id))
	default:
		return nil
	}
	e.Detail = what + " in an access review"
	if team, environment := teams.Of(tx.View, record); team != "" {
		e.Team, e.Environments, e.Sentence = team, []string{environment}, e.Detail
	}
	return journal.Add(tx, g.Now, journal.OfTeam(journal.Access, e.Team), e)
}
