package web

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const generateMFA = "identity/mfa/method/totp/generate"

const selfPath = "sys/people/self"

// self returns nil unless a person has logged in, as with a token that has no entity.
func (r *request) self() *conclavev1.Person {
	if r.namespace != r.session.Namespace || !r.may("read identity/lookup/self") {
		return nil
	}
	p, err := read[conclavev1.Person](r, selfPath, nil)
	if err != nil {
		return nil
	}
	return p
}

func accountPage(r *request) (*view.Page, error) {
	if r.posted() {
		in := fields{"id": r.query.Get("login"), "others": r.action() == "others"}
		out, err := call[conclavev1.RevokeLoginsResponse](r, "write", selfPath+"/revoke", in)
		r.warn(out.Remains)
		return nil, r.finish(err, "account", "Revoked %s.", plural(out.Revoked, "login"))
	}
	page := &view.Page{Title: "Your account", Lead: "You are signed in as " + r.frame.Caller + ".", Actions: view.Cell{view.Button("Your access", "access").If(!r.onlyTeamRoles)}}
	p := r.self()
	return page.Add(view.Columns{Main: []view.Block{rolesCard(p), r.loginsCard(p)}, Side: []view.Block{r.signInCard(p), r.namespacesCard()}}), nil
}

func rolesCard(p *conclavev1.Person) view.Block {
	if p == nil {
		return nil
	}
	t := view.NewTable("Team", "Environment", "Role").Or("No team roles", "An admin of a team can add you.", "")
	for _, m := range p.Roles {
		t.Add(view.Text(m.Team).To(teamLink(m.Team)), environmentTag(m.Environment), append(roleCell(m), view.Detail("through "+m.Name).If(m.Group)))
	}
	card := view.NewCard("Roles", t)
	card.Actions = view.Cell{view.Button("Request a role", requestRolePath).If(len(p.Roles) > 0)}
	return card
}

func (r *request) loginsCard(p *conclavev1.Person) view.Block {
	if len(p.GetLogins()) == 0 {
		return nil
	}
	t, others := view.NewTable("Login", "Address", "Signed in", "Token expires", ""), 0
	for _, l := range p.Logins {
		id := l.Id[:min(len(l.Id), 8)]
		if !l.Current {
			others++
		}
		t.Add(view.Cell{view.Mono(id).If(!r.onlyTeamRoles), view.Text("Another browser or terminal").If(r.onlyTeamRoles && !l.Current), view.Badge(view.Good, "This browser").If(l.Current)},
			view.Mono(l.Address), view.Time(l.Created), view.Time(l.Expires),
			view.Post("Revoke", link("account", "login", l.Id), "revoke").About("the login "+r.term("of "+view.Date(l.Created).Text, id)).If(!l.Current))
	}
	card := view.NewCard("Logins", t)
	card.Note = "Browsers and terminals. Revoking a login also revokes " + r.term("the credentials issued to it.", "its short-lived credentials.")
	card.Actions = view.Cell{view.Post("Revoke all others", "account", "others").Danger().If(others > 0)}
	return card
}

func (r *request) signInCard(p *conclavev1.Person) view.Block {
	user, err := r.passwordLogin()
	if err != nil && !r.may("update "+generateMFA) {
		return view.NewCard("Signing in", view.Paragraph{view.Muted(explain(err) + ".")})
	}
	factor := view.Item{Title: view.CellOf("Second factor"), Aside: view.Cell{view.Button("Set up MFA", "account/mfa")}}
	if err != nil {
		return view.NewCard("Signing in", view.Items{factor})
	}
	if slices.Contains(p.GetSecondFactors(), strings.TrimSuffix(strings.TrimPrefix(user.Mount, "auth/"), "/")+":"+user.Name) {
		factor.Title, factor.Aside = append(factor.Title, view.Badge(view.Good, "On")), view.Cell{view.Button("Replace", "account/mfa").About("the second factor")}
	}
	return view.NewCard("Signing in", view.Items{{Title: view.CellOf("Password"), Aside: view.Cell{view.Button("Change password", "account/password")}}, factor})
}

// namespacesCard is nil if there is no other namespace to go to.
func (r *request) namespacesCard() view.Block {
	return r.card("Namespaces", "", func(c *view.Card) error {
		t := view.NewTable("Namespace", "Status")
		add := func(namespace string) {
			t.Add(view.Path(cmp.Or(namespace, "root")).To(consolelink.Base(namespace)), badge("current").If(namespace == r.namespace))
		}
		if r.namespace != r.session.Namespace {
			add(strings.TrimPrefix(path.Dir("/"+r.namespace), "/"))
		}
		add(r.namespace)
		children, err := read[names](r, "sys/internal/ui/namespaces", r.paging())
		for _, child := range children.Keys {
			add(path.Join(r.namespace, child))
		}
		if len(t.Rows) > 1 || r.namespace != "" {
			c.Add(r.paged(t, children.Next))
		}
		return err
	})
}

// passwordLogin returns the userpass user whose login created the session's token.
func (r *request) passwordLogin() (alias, error) {
	none := fault.New(fault.Precondition, "you did not sign in with a password that %s stores", r.term("Conclave", "this namespace"))
	if r.namespace != r.session.Namespace || !r.may("read identity/lookup/self") || !r.may("read auth/token/lookup-self") {
		return alias{}, none
	}
	own, err := read[identity](r, "identity/lookup/self", nil)
	users := slices.DeleteFunc(own.Aliases, func(a alias) bool { return a.Type != "userpass" })
	if len(users) == 0 {
		return alias{}, cmp.Or[error](unlessMissing(err), none)
	}
	token, err := r.auth().LookupToken(r.ctx, new(conclavev1.LookupTokenRequest))
	for _, user := range users {
		if strings.HasPrefix(token.GetPath(), user.Mount+"login") {
			return user, nil
		}
	}
	return alias{}, cmp.Or[error](err, none)
}

var currentPassword = view.Field{Control: view.Password, Name: "password", Label: "Current password", Autocomplete: "current-password", Required: true}

// proofForm asks for all of a person's factors, so that a session alone cannot take over an
// account.
func proofForm(button string, controls ...view.Field) *view.Form {
	code := view.Field{Control: view.Password, Name: "passcode", Label: "One-time code", Autocomplete: "one-time-code", Placeholder: "If you have set one up"}
	return &view.Form{
		Fields: append([]view.Field{currentPassword, code}, controls...), Buttons: []view.Submit{{Text: button, Do: "prove"}}, Cancel: "account",
		More: []view.Field{{Control: view.Password, Name: "mfa_passcode", Label: "Login MFA code", Help: "If signing in asks for a code on a second page."}},
	}
}

func (r *request) proof() fields {
	return fields{"password": r.text("password"), "passcode": r.field("passcode"), "mfa_passcode": r.field("mfa_passcode")}
}

func passwordPage(r *request) (*view.Page, error) {
	user, err := r.passwordLogin()
	if err != nil {
		return nil, err
	}
	at, form := user.Mount+"password/"+user.Name, proofForm("Change password",
		view.Field{Control: view.Password, Name: "new", Label: "New password", Autocomplete: "new-password", Required: true},
		view.Field{Control: view.Password, Name: "again", Label: "Repeat the new password", Autocomplete: "new-password", Required: true})
	form.Command = r.term("", r.command("write %s password new_password", at))
	r.submit(form, func() error {
		in := r.proof()
		if in["new_password"] = r.text("new"); r.text("new") != r.text("again") {
			return fault.New(fault.Invalid, "the new passwords differ; enter them again")
		}
		return r.finish(r.write(at, in), "account", "Changed the password of %s.", user.Name)
	})
	return &view.Page{Title: "Change your password", Crumbs: crumb("Your account", "account"), Blocks: []view.Block{view.NewCard("", form)}}, nil
}

func mfaPage(r *request) (*view.Page, error) {
	page := &view.Page{Title: "Set up MFA", Lead: "Signing in will also require a code from an authenticator app.", Crumbs: crumb("Your account", "account")}
	if user, err := r.passwordLogin(); err == nil {
		page.Add(r.factorCard(user.Mount + "totp/" + user.Name))
	} else if !r.may("update " + generateMFA) {
		return nil, err
	}
	return page.Add(r.card("Login MFA", "update "+generateMFA, r.fillLoginMFA)), nil
}

// factorCard enrolls a userpass user in two steps.
func (r *request) factorCard(at string) view.Block {
	card, form := view.NewCard("Second factor for your password"), proofForm("Continue")
	confirm := &view.Form{Buttons: []view.Submit{{Text: "Turn on MFA", Do: "confirm"}}, Cancel: "account", Fields: []view.Field{
		currentPassword, {Control: view.Password, Name: "code", Label: "Code from the app", Autocomplete: "one-time-code", Required: true},
	}}
	switch r.action() {
	case "prove":
		r.submit(form, func() error {
			out, err := call[conclavev1.UserpassTOTPResponse](r, "write", at, r.proof())
			if err != nil {
				return err
			}
			picture, err := otp.QRCode(out.Url, 200)
			if err != nil {
				return err
			}
			form, card.Note = confirm, "Scan the QR code, and save the recovery codes now. They are shown only once."
			card.Add(authenticatorSetup(out.Url, picture)...).Add(view.Code{Label: "Recovery codes", Text: strings.Join(out.RecoveryCodes, "\n"), Secret: true})
			return nil
		})
	case "confirm":
		form = r.submit(confirm, func() error {
			if r.field("code") == "" { // the server would start again
				return fault.New(fault.Invalid, "enter the code from your authenticator app")
			}
			return r.finish(r.write(at, fields{"password": r.text("password"), "new_passcode": r.field("code")}), "account", "MFA is on. Signing in now requires a code.")
		})
	}
	return card.Add(form)
}

func (r *request) fillLoginMFA(c *view.Card) error {
	form := &view.Form{
		Fields:  []view.Field{{Name: "method", Label: "MFA method", Help: "The name or ID that your operator has given you.", Required: true, Mono: true}},
		Buttons: []view.Submit{{Text: "Enroll", Do: "enroll", Secondary: true}}, Command: r.command("write %s method_id={method}", generateMFA),
	}
	if c.Add(form); r.action() == "enroll" {
		r.submit(form, func() error {
			out, err := call[conclavev1.TOTPEnrollment](r, "write", generateMFA, fields{"method_id": r.field("method")})
			if out.GetUrl() != "" {
				c.Blocks = authenticatorSetup(out.GetUrl(), out.GetBarcode())
			}
			return err
		})
	}
	return nil
}

func authenticatorSetup(address, png string) []view.Block {
	_, query, _ := strings.Cut(address, "?")
	parameters, _ := url.ParseQuery(query)
	key := view.Code{Label: "Setup key", Text: parameters.Get("secret"), Secret: true}
	if cmp.Or(parameters.Get("algorithm"), "SHA1")+cmp.Or(parameters.Get("digits"), "6")+cmp.Or(parameters.Get("period"), "30") != "SHA1630" { // an app assumes these for a key
		key.Label, key.Text = "Setup link", address
	}
	return []view.Block{view.Picture{Label: "QR code for your authenticator app", PNG: png}, key}
}
