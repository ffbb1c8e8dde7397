package web

import (
	"cmp"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const oidcCallback, attemptCookie = "oidc/callback", "attempt"

// signInMethods are by the type of their auth method.
var signInMethods = []struct{ kind, name string }{{"userpass", "Password"}, {"oidc", "Single sign-on"}, {"ldap", "LDAP"}, {"token", "Token"}}

// attempt is a sign-in that is in progress.
type attempt struct {
	Namespace, Mount string
	// Next is the page that the person wanted.
	Next  string
	Nonce string
	// Method is the type of the auth method, and Subject the username, or the role for oidc.
	Method, Subject string
	// MFA is set while the login waits for a second factor.
	MFA *mfaRequirement
}

func (a attempt) loginFlags() string {
	if a.Method == "" || a.Method == "token" {
		return ""
	}
	flags, key := " --method "+a.Method, "username="
	if mount := strings.TrimPrefix(a.Mount, "auth/"); mount != a.Method {
		flags += " --path " + advice.Quote(mount)
	}
	if a.Method == "oidc" {
		key = "role="
	}
	if a.Subject != "" {
		flags += " " + advice.Quote(key+a.Subject)
	}
	return flags
}

// login is the response of an auth method.
type login struct {
	Token string          `json:"client_token"`
	MFA   *mfaRequirement `json:"mfa_requirement"`
}

func (n *node) signInPage(r *request) (*view.Page, error) {
	listed, err := r.mounts()
	if fault.Is(err, fault.Sealed) {
		return nil, err
	}
	kind, mount := chooseMethod(r.query.Get("method"), listed.Auth)
	page := &view.Page{Title: "Sign in"}
	for _, m := range signInMethods {
		page.Tabs = append(page.Tabs, view.Link{Text: m.name, Href: r.here("method", m.kind), Current: m.kind == kind})
	}
	form := r.submit(signInForm(kind, mount, r.namespace), func() error {
		a := attempt{Namespace: strings.Trim(r.field("namespace"), "/"), Mount: "auth/" + strings.Trim(r.field("mount"), "/"), Next: r.query.Get("next")}
		a.Method, a.Subject = kind, cmp.Or(r.field("username"), r.field("role"))
		if a.Namespace == "root" {
			a.Namespace = ""
		}
		switch r.namespace = a.Namespace; kind {
		case "token":
			return n.start(r, a, r.field("token"), false)
		case "oidc":
			return n.leaveForProvider(r, a)
		}
		in := fields{"password": r.text("password")}
		if code := r.field("passcode"); code != "" {
			in["passcode"] = code
		}
		return n.logIn(r, a, a.Mount+"/login/"+r.field("username"), in)
	})
	return page.Add(view.NewCard("", form), view.Notes{"To use a client certificate, run conclave ui in a terminal."}), nil
}

// chooseMethod prefers an auth method that is listed to unauthenticated clients.
func chooseMethod(wanted string, listed map[string]mountInfo) (kind, mount string) {
	for _, m := range signInMethods {
		for _, path := range slices.Sorted(maps.Keys(listed)) {
			if strings.Replace(listed[path].Type, "jwt", "oidc", 1) == m.kind && cmp.Or(wanted, m.kind) == m.kind {
				return m.kind, strings.TrimSuffix(path, "/")
			}
		}
		if m.kind == wanted {
			return wanted, wanted
		}
	}
	return "userpass", "userpass"
}

func signInForm(kind, mount, namespace string) *view.Form {
	f := &view.Form{
		More:    []view.Field{{Name: "namespace", Label: "Namespace", Value: namespace, Placeholder: "root", Mono: true}},
		Buttons: []view.Submit{{Text: "Sign in"}},
	}
	switch kind {
	case "token":
		f.Fields = []view.Field{{Control: view.Password, Name: "token", Label: "Token", Required: true, Focus: true}}
		return f
	case "oidc":
		f.Fields = []view.Field{{Name: "role", Label: "Role", Placeholder: "Default role", Focus: true}}
		f.Buttons[0].Text = "Continue to your identity provider"
	default:
		f.Fields = []view.Field{
			{Name: "username", Label: "Username", Autocomplete: "username", Required: true, Focus: true},
			{Control: view.Password, Name: "password", Label: "Password", Autocomplete: "current-password", Required: true},
		}
	}
	if kind == "userpass" {
		f.Fields = append(f.Fields, view.Field{
			Control: view.Password, Name: "passcode", Label: "One-time code", Autocomplete: "one-time-code", Placeholder: "If you have set one up",
		})
	}
	f.More = append(f.More, view.Field{Name: "mount", Label: "Path of the auth method", Value: mount, Mono: true})
	return f
}

func (n *node) logIn(r *request, a attempt, path string, in fields) error {
	out, err := call[login](r, "write", path, in)
	if err != nil {
		return err
	}
	if a.MFA = out.MFA; a.MFA != nil {
		return r.finish(n.store(r, attemptCookie, a), codePage, "")
	}
	return n.start(r, a, out.Token, true)
}

// start begins a session if the token is valid.
func (n *node) start(r *request, a attempt, token string, own bool) error {
	if token == "" {
		return fault.New(fault.Invalid, "a token is required")
	}
	r.session = session{Token: token, Namespace: a.Namespace, Own: own, LoginFlags: a.loginFlags(), Started: time.Now(), Active: time.Now()}
	if err := r.ask(maySearch); err != nil {
		return err
	}
	if err := n.store(r, sessionCookie, r.session); err != nil {
		return err
	}
	r.setCookie(attemptCookie, nil)
	r.location = consolelink.Base(a.Namespace)
	if page, _, _ := strings.Cut(a.Next, "?"); pages[page] != nil {
		r.location += a.Next
	}
	return nil
}

// leaveForProvider ties the login to this browser with a nonce.
func (n *node) leaveForProvider(r *request, a attempt) error {
	a.Nonce = rand.Text()
	begin := func(page string) (*conclavev1.OIDCAuthURLResponse, error) {
		return call[conclavev1.OIDCAuthURLResponse](r, "write", a.Mount+"/oidc/auth_url", fields{
			"role": r.field("role"), "client_nonce": a.Nonce, "redirect_uri": "https://" + r.in.Host + root + page,
		})
	}
	out, err := begin(oidcCallback)
	if fault.Is(err, fault.Denied) { // a role from Vault, like its provider, allows the URI of Vault's UI
		out, err = begin("vault/" + a.Mount + "/" + oidcCallback)
	}
	if err != nil {
		return err
	}
	if out.State != nil {
		return fault.New(fault.Precondition, "this role is for device logins with the CLI; sign in with a role that has callback_mode=client")
	}
	if !strings.HasPrefix(out.AuthUrl, "https://") && !strings.HasPrefix(out.AuthUrl, "http://") {
		return fault.New(fault.Precondition, "the auth method returned no web address; check its oidc_discovery_url")
	}
	if err = n.store(r, attemptCookie, a); err == nil {
		_, err = r.forward(out.AuthUrl, "")
	}
	return err
}

func (n *node) oidcCallbackPage(r *request) (*view.Page, error) {
	var a attempt
	err := n.load(r, attemptCookie, &a)
	switch r.namespace = a.Namespace; {
	case err != nil || a.Nonce == "":
		err = fault.New(fault.Invalid, "this sign-in was not started in this browser; try again")
	case r.query.Get("code") == "":
		err = fault.New(fault.Denied, "the identity provider rejected the sign-in: %s %s", r.query.Get("error"), r.query.Get("error_description"))
	default:
		err = n.logIn(r, a, a.Mount+"/oidc/callback", fields{"code": r.query.Get("code"), "state": r.query.Get("state"), "client_nonce": a.Nonce})
	}
	if err == nil {
		return nil, nil
	}
	r.frame.Base, r.frame.Warnings = consolelink.Base(a.Namespace), []string{explain(err)}
	return nil, r.finish(nil, link("sign-in", "method", "oidc", "next", a.Next), "")
}
