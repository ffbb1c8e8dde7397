package web

import (
	"cmp"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const acceptPage = "accept"

// acceptance is an invitation between the steps of its page. It is an encrypted cookie, because a
// phone often reloads the page after a switch to the authenticator app.
type acceptance struct {
	Invitation, Password, KeyURL string
	RecoveryCodes                []string
	// Next is where the person goes after the acceptance. It is empty before.
	Next string
	// Login is the digest of the token that the acceptance has signed the person in with.
	Login   string
	Started time.Time
}

// acceptPage asks for a password, then confirms a second factor, and then signs the person in.
func (n *node) acceptPage(r *request) (*view.Page, error) {
	var a acceptance
	if n.load(r, acceptPage, &a) != nil || time.Since(a.Started) > time.Hour {
		a = acceptance{}
	}
	if a.Next != "" && r.action() == "saved" {
		r.setCookie(acceptPage, nil)
		r.location = a.Next
		return nil, nil
	}
	if a.Next != "" && !n.isSignedIn(r, a.Login) { // the recovery codes end with that login
		r.setCookie(acceptPage, nil)
		a = acceptance{}
	}
	if r.action() == "open" {
		text, err := shorten(r.field("invitation"))
		if err != nil {
			return r.rejectInvitation(err), nil
		}
		if text != a.Invitation {
			a = acceptance{Invitation: text, Started: time.Now()}
		}
	}
	who, err := enrolltoken.ParseInvitation(a.Invitation)
	switch {
	case !r.posted() && err == nil: // a GET shows no credential
		return invitationPage(nil).Add(view.Paragraph{view.Post("Continue as "+who.Username, acceptPage, "resume").Automatic()}), nil
	case !r.posted():
		return invitationPage(nil), nil
	case err != nil || cmp.Or(r.field("username"), who.Username) != who.Username: // another tab has opened another invitation
		return r.rejectInvitation(fault.New(fault.Invalid, "this page has expired, and nothing was changed; open your link again")), nil
	}
	r.namespace = strings.Trim(who.Namespace, "/")
	switch {
	case a.Next != "":
		return recoveryStep(a), nil
	case a.KeyURL != "":
		return n.factorStep(r, a, who)
	}
	return n.passwordStep(r, a, who)
}

// isSignedIn reports whether the browser has a session with a token, and the token is still valid.
func (n *node) isSignedIn(r *request, tokenDigest string) bool {
	defer func(namespace string) { r.session, r.namespace = session{}, namespace }(r.namespace)
	if n.resume(r) != nil || digestOf(r.session.Token) != tokenDigest {
		return false
	}
	r.namespace = r.session.Namespace
	return r.ask(maySearch) == nil
}

// shorten leaves out the addresses and the CA, so that an invitation fits in a cookie.
func shorten(invitation string) (string, error) {
	who, err := enrolltoken.ParseInvitation(invitation)
	if err != nil {
		return "", err
	}
	if who.Operator {
		return "", fault.New(fault.Invalid, "this invitation is for an operator, whose key is created on their computer; paste it into 'conclave login'")
	}
	who.Addresses, who.Ca = nil, nil
	return enrolltoken.Encode(who)
}

func invitationPage(cause error) *view.Page {
	form := &view.Form{
		Fields:  []view.Field{{Control: view.Password, Name: "invitation", Label: "Invitation", Help: "Paste the whole link or invitation that you were sent.", Required: true, Focus: true}},
		Buttons: []view.Submit{{Text: "Continue", Do: "open"}},
	}
	page := &view.Page{Title: "Accept an invitation", Blocks: []view.Block{view.NewCard("", form), view.Paragraph{view.Muted("Already have a password?"), view.Text("Sign in").To("sign-in")}}}
	if cause != nil {
		page.Title, form.Error = "This invitation does not work", explain(cause)
	}
	return page
}

func (r *request) rejectInvitation(cause error) *view.Page {
	r.status, _ = outcomeOf(cause)
	return invitationPage(cause)
}

func (r *request) accept(a acceptance, in fields) (*conclavev1.AcceptInvitationResponse, error) {
	out, err := call[conclavev1.AcceptInvitationResponse](r, "write", "sys/enrollment/accept", with(in, fields{"token": a.Invitation}))
	if at := out.AlreadyAccepted; at != nil {
		err = fault.New(fault.AlreadyExists, "it was already used at %s. If that was you, sign in. Otherwise tell the person who invited you now, so that they reset the account", span.Date(at.AsTime()))
	}
	return out, err
}

func (n *node) passwordStep(r *request, a acceptance, who *conclavev1.EnrollmentInvitation) (*view.Page, error) {
	if _, err := r.accept(a, fields{"check": true}); err != nil {
		return r.rejectInvitation(err), nil
	}
	form := &view.Form{Buttons: []view.Submit{{Text: "Continue", Do: "password"}}, Fields: []view.Field{
		{Name: "username", Label: "Your username", Value: who.Username, Autocomplete: "username", ReadOnly: true},
		{Control: view.Password, Name: "password", Label: "Choose a password", Autocomplete: "new-password", Required: true, Focus: true, Help: "Several words make a good one."},
		{Control: view.Password, Name: "again", Label: "Repeat the password", Autocomplete: "new-password", Required: true},
	}}
	if r.action() == "password" {
		r.submit(form, func() error {
			if a.Password = r.text("password"); a.Password == "" || a.Password != r.text("again") {
				return fault.New(fault.Invalid, "the passwords differ; enter them again")
			}
			out, err := r.accept(a, fields{"password": a.Password})
			if err != nil {
				return err
			}
			a.KeyURL, a.RecoveryCodes = out.Totp.GetUrl(), out.Totp.GetRecoveryCodes()
			return n.store(r, acceptPage, a)
		})
		if form.Error == "" {
			return n.factorStep(r, a, who)
		}
	}
	page := &view.Page{Title: "Welcome, " + who.Username, Lead: "Step 1 of 3: your password", Blocks: []view.Block{view.NewCard("", form)}}
	return page, n.store(r, acceptPage, acceptance{Invitation: a.Invitation, Started: a.Started})
}

func (n *node) factorStep(r *request, a acceptance, who *conclavev1.EnrollmentInvitation) (*view.Page, error) {
	if r.action() != "verify" {
		if _, err := r.accept(a, fields{"check": true}); err != nil {
			return r.rejectInvitation(err), nil
		}
	}
	picture, err := otp.QRCode(a.KeyURL, 200)
	if err != nil {
		return nil, err
	}
	form := &view.Form{Buttons: []view.Submit{{Text: "Verify", Do: "verify"}}, Fields: []view.Field{
		{Name: "code", Label: "Code from the app", Autocomplete: "one-time-code", Numeric: true, Required: true, Focus: r.action() == "verify"},
		{Control: view.Hidden, Name: "username", Value: who.Username},
	}}
	if r.action() == "verify" {
		r.submit(form, func() error { return n.completeInvitation(r, a, who) })
		if form.Error == "" {
			a.Password, a.KeyURL, a.Next, r.location = "", "", cmp.Or(r.location, consolelink.Base(r.namespace)+"sign-in"), ""
			a.Login = digestOf(r.session.Token)
			_ = n.store(r, acceptPage, a) // the codes must be shown in any case
			return recoveryStep(a), nil
		}
	}
	card := view.NewCard("", view.Paragraph{view.Text("Scan this with an authenticator app. On the same phone, copy the setup key into the app instead.")})
	return &view.Page{Title: "Add a second factor", Lead: "Step 2 of 3: your authenticator app", Blocks: []view.Block{card.Add(authenticatorSetup(a.KeyURL, picture)...).Add(form)}}, nil
}

// completeInvitation succeeds once the account has the password, because the recovery codes must
// then be shown.
func (n *node) completeInvitation(r *request, a acceptance, who *conclavev1.EnrollmentInvitation) error {
	proof := fields{"password": a.Password, "passcode": strings.ReplaceAll(r.field("code"), " ", "")}
	if proof["passcode"] == "" { // the server would start again
		return fault.New(fault.Invalid, "enter the code from your authenticator app")
	}
	out, err := r.accept(a, proof)
	if err != nil && out.AlreadyAccepted == nil {
		return err
	}
	mount := "auth/" + who.AuthPath
	failure := n.logIn(r, attempt{Namespace: r.namespace, Mount: mount, Method: "userpass", Subject: who.Username}, mount+"/login/"+who.Username, proof)
	if failure == nil { // also after a response was lost
		return nil
	}
	r.frame.Warnings = append(r.frame.Warnings, "You are not signed in. "+explain(failure))
	return err
}

func recoveryStep(a acceptance) *view.Page {
	return &view.Page{Title: "Save your recovery codes", Lead: "Step 3 of 3: your account is ready", Blocks: []view.Block{view.NewCard("",
		view.Paragraph{view.Text("If you lose your phone, each code replaces a one-time code once. They are not shown again after you confirm this or sign out.")},
		view.Code{Label: "Recovery codes", Text: strings.Join(a.RecoveryCodes, "\n")},
		view.Paragraph{view.Post("I have saved them", acceptPage, "saved").Primary()})}}
}
