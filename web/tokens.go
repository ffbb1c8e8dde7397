package web

import (
	"cmp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// tokensPerPage is small because each token takes a request.
const tokensPerPage = 20

func tokensPage(r *request) (*view.Page, error) {
	out, err := list[names](r, "auth/token/accessors", fields{"after": r.query.Get("after"), "limit": tokensPerPage})
	if err != nil {
		return nil, err
	}
	t := view.NewTable("Token", "Policies", "Created", "Expires").Or("No tokens", "Logins create tokens. Batch tokens are not listed.", r.command("token create"))
	for _, accessor := range out.Keys {
		if !r.may("update auth/token/lookup-accessor") {
			t.Add(view.Mono(accessor), "", "", "")
			continue
		}
		token, err := r.auth().LookupToken(r.ctx, &conclavev1.LookupTokenRequest{Accessor: accessor})
		if err != nil {
			t.Add(view.Mono(accessor), view.Muted(explain(err)), "", "")
			continue
		}
		name := view.Text(cmp.Or(token.DisplayName, accessor)).To(link("access/token", "accessor", accessor))
		t.Add(name, each(token.Policies, view.Tag), view.Time(token.Created), expiryOf(token))
	}
	return r.accessPage(r.creating("New token", "auth/token/create-orphan"), view.NewCard("", r.paged(t, out.Next))), nil
}

// checkOutlivesSession rejects the creation of a child token. It would be revoked with the
// console's login, whatever its TTL says.
func checkOutlivesSession(route *conclavev1.RouteDescription, in fields) error {
	if !strings.HasPrefix(route.Template, "auth/token/create/") || string(encode(in["no_parent"])) == "true" {
		return nil
	}
	return fault.New(fault.Precondition, "no token was created, because it would be revoked when your login ends. "+
		"Set no_parent to true under More options, which needs a token role for orphans or the sudo capability. "+
		"For a service, create a service token under Services.")
}

func expiryOf(token *conclavev1.LookupTokenResponse) view.Span {
	if token.Expires == nil {
		return view.Badge(view.Warn, "Never")
	}
	return view.Time(token.Expires)
}

func tokenPage(r *request) (*view.Page, error) {
	accessor, err := r.segment("accessor")
	if err != nil {
		return nil, err
	}
	token, err := r.auth().LookupToken(r.ctx, &conclavev1.LookupTokenRequest{Accessor: accessor})
	if err != nil {
		return nil, err
	}
	facts := view.Facts{}.With("Accessor", view.Mono(accessor)).With("Issued at", view.Mono(token.Path)).
		With("Entity", r.identityLinks("entity", strings.Fields(token.EntityId))).With("Created", view.Date(token.Created)).With("Expires", expiryOf(token))
	form := &view.Form{
		Buttons: []view.Submit{{Text: "Revoke token", Danger: true, Denial: r.denial("update auth/token/revoke-accessor")}},
		Command: r.command("token revoke %s", accessor),
	}
	r.submit(form, func() error {
		_, err := r.auth().RevokeToken(r.ctx, &conclavev1.RevokeTokenRequest{Accessor: accessor})
		return r.finish(err, "access/tokens", "Revoked the token %s.", accessor)
	})
	page := &view.Page{Title: cmp.Or(token.DisplayName, "Token"), Crumbs: crumb("Tokens", "access/tokens")}
	return page.Add(view.Columns{
		Main: []view.Block{view.NewCard("Details", facts), r.pathsCard("read sys/policies/paths", &conclavev1.PathsRequest{Accessor: accessor})},
		Side: []view.Block{view.NewCard("Revoke", view.Paragraph{view.Text("This also revokes the token's child tokens and leases. It cannot be undone.")}, form)},
	}), nil
}
