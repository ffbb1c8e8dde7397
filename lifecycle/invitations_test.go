package lifecycle_test

import (
	"cmp"
	"encoding/base32"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/otp"
)

const (
	invitationsPath = "sys/enrollment/invitations"
	fullDay         = 24 * time.Hour
)

func withUserpass(t *testing.T) *scenario.Incident {
	r := scenario.NewIncident(t, userpass.WeakEngine())
	r.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	return r
}

// guest is an invited person. The stage is anonymous.
type guest struct {
	*scenario.Stage
	invitation    *conclavev1.EnrollmentToken
	password, csr string
	factor        *conclavev1.UserpassTOTPResponse
	// operator presents the certificate from the invitation.
	operator *scenario.Stage
}

// invited has sent the first request.
func invited(by *scenario.Stage, name, options string) *guest {
	by.Helper()
	in := &conclavev1.CreateInvitationRequest{Name: name, Operator: strings.Contains(options, "operator"), Replace: strings.Contains(options, "reset")}
	g := &guest{Stage: presenting(by, nil), invitation: by.Must(engine.Write, invitationsPath, in).(*conclavev1.EnrollmentToken), csr: newCSR(by)}
	g.password = strings.Join(strings.Split(g.invitation.Id, ""), " ") // unique, and without the username
	out, err := g.send("")
	if err != nil {
		by.Fatal(fault.Detail(err))
	}
	g.factor = out.Totp
	return g
}

func (g *guest) send(passcode string) (*conclavev1.AcceptInvitationResponse, error) {
	in := &conclavev1.AcceptInvitationRequest{Token: g.invitation.Token, Password: g.password, Passcode: passcode, Csr: g.csr}
	m, err := g.Do(g.Request(engine.Write, "sys/enrollment/accept", in))
	out, _ := m.(*conclavev1.AcceptInvitationResponse)
	return out, err
}

func (g *guest) passcode() string {
	key, _ := base32.StdEncoding.WithPadding(base32.NoPadding).DecodeString(g.factor.Secret)
	return otp.Key{Secret: key, Algorithm: "SHA1", Digits: 6, Period: 30}.Code(g.Node.Now().Unix() / 30)
}

func (g *guest) accepted() *guest {
	g.Helper()
	out, err := g.send(g.passcode())
	if !out.GetAccepted() {
		g.Fatal("not accepted: ", err)
	}
	if out.Certificate != "" {
		g.operator = presenting(g.Stage, scenario.CertificateIn(g, out.Certificate))
	}
	return g
}

// token logs in, and returns "" if that fails.
func (g *guest) token(passcode string) string {
	in := &conclavev1.LoginRequest{Input: fmt.Appendf(nil, `{"password": %q, "passcode": %q}`, g.password, passcode)}
	m, _ := g.Do(g.Request(engine.Write, "auth/userpass/login/"+g.invitation.Name, in))
	out, _ := m.(*conclavev1.LoginResponse)
	return out.GetToken()
}

func isValid(s *scenario.Stage, token string) bool {
	_, err := s.As(cmp.Or(token, "none"), engine.Read, "auth/token/lookup-self", "")
	return err == nil
}

func TestInvitedLoginLastsWhileItIsUsed(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	sam := invited(r.Stage, "sam", "")
	if _, err := sam.send("wrong"); !fault.Is(err, fault.Invalid) || sam.token(sam.passcode()) != "" {
		t.Fatalf("a wrong passcode: %v", err)
	}
	weak := *sam
	for _, weak.password = range []string{"", "short", "sam-sam-sam"} {
		if _, err := weak.send(sam.passcode()); !fault.Is(err, fault.Invalid) {
			t.Errorf("the password %q: %v", weak.password, err)
		}
	}
	active, idle := sam.accepted().token(sam.passcode()), sam.token(sam.factor.RecoveryCodes[0])
	if sam.operator != nil || sam.token("") != "" || sam.token(sam.passcode()) != "" {
		t.Error("sam is an operator, or logs in without a new passcode")
	}
	for days := 3; days <= 30; days += 3 {
		r.Advance(3*fullDay + time.Second)
		_, _ = r.As(active, engine.Write, "auth/token/renew-self", "")
		if a, i := isValid(r.Stage, active), isValid(r.Stage, idle); a != (days < 30) || i != (days < 4) {
			t.Errorf("after %d days, the active login is valid: %v, and the idle one: %v", days, a, i)
		}
	}
	log := r.AuditText()
	for text, want := range map[string]bool{"userpass:sam": true, sam.invitation.Id: true, sam.invitation.Token: false, sam.password: false, sam.factor.Secret: false} {
		if strings.Contains(log, text) != want {
			t.Errorf("the audit log contains %q: %v", text, !want)
		}
	}
}

func TestStaleInvitationIsRejected(t *testing.T) {
	t.Parallel()
	type event func(r *scenario.Incident, sam *guest)
	request := func(verb engine.Verb, path, input string) event {
		return func(r *scenario.Incident, sam *guest) {
			inviter := sam.invitation.Invitee.Creators[len(sam.invitation.Invitee.Creators)-1][len("entity:"):]
			r.Op(verb, strings.NewReplacer("TOKEN", sam.invitation.Id, "SAM", sam.invitation.Invitee.EntityId, "ADA", inviter).Replace(path), input)
		}
	}
	offboarded := func(name string) event {
		return func(r *scenario.Incident, _ *guest) {
			id := r.Op(engine.Write, "sys/access/offboard", `{"person": "`+name+`"}`).Text("entity_id")
			r.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": false}`)
		}
	}
	ordered := func(selector, action string) event {
		return func(r *scenario.Incident, _ *guest) {
			if said := r.Activate(scenario.Statement(selector, action)); action == order.Revoke {
				r.Finish(said)
			}
		}
	}
	for name, happen := range map[string]event{
		"expiry":             func(r *scenario.Incident, _ *guest) { r.Advance(3*fullDay + time.Second) },
		"new invitation":     request(engine.Write, invitationsPath, `{"name": "sam", "replace": true}`),
		"revocation":         request(engine.Delete, "sys/enrollment/tokens/TOKEN", ""),
		"password":           request(engine.Write, "auth/userpass/users/sam/password", `{"password": "a-test-password"}`),
		"deleted user":       request(engine.Delete, "auth/userpass/users/sam", ""),
		"deleted entity":     request(engine.Delete, "identity/entity/id/SAM", ""),
		"disabled invitee":   request(engine.Write, "identity/entity/id/SAM", `{"disabled": true}`),
		"disabled inviter":   request(engine.Write, "identity/entity/id/ADA", `{"disabled": true}`),
		"offboarded invitee": offboarded("sam"),
		"offboarded inviter": offboarded("ada"),
		"reset inviter":      func(r *scenario.Incident, _ *guest) { invited(r.Stage, "ada", "reset").accepted() },
		"order for invitee":  ordered("alias=sam", order.Disable),
		"order for inviter":  ordered("certificate=ada", order.Quarantine),
		"revoked invitee":    ordered("alias=sam", order.Revoke),
		"revoked inviter":    ordered("certificate=ada", order.Revoke),
		"read-only":          ordered("all", order.ReadOnly),
		"revoked certificate": func(r *scenario.Incident, sam *guest) {
			for _, c := range r.Must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)).(*conclavev1.ListCertificatesResponse).Certificates {
				if c.Name == "ada" {
					r.Op(engine.Delete, "sys/certificates/"+c.Serial, "")
				}
			}
			if strings.Contains(fmt.Sprint(r.Op(engine.Read, "sys/enrollment/tokens", "")), sam.invitation.Id) {
				r.Error("the invitation is still listed")
			}
		},
		"lost writes": func(r *scenario.Incident, _ *guest) {
			r.CommitDirectly(func(tx *state.Tx) error {
				return hold.BeginTimelineIn(tx, hold.Loss{LostWrites: new(conclavev1.LostWrites)}, r.Node.Now())
			})
		},
		"restore": func(r *scenario.Incident, sam *guest) {
			s := scenario.NewWithID(r.TB, "newcluster", userpass.WeakEngine()).Unseal()
			if _, err := s.Restore(r.Snapshot(), false, r.Init.Shares...); err != nil {
				r.Fatal(err)
			}
			sam.Stage = presenting(s, nil)
			if _, err := sam.send(""); !fault.Is(err, fault.Precondition) {
				r.Errorf("during the hold: %v", err)
			}
			s.Op(engine.Write, "sys/hold/confirm", "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := withUserpass(t)
			sam := invited(invited(r.Stage, "ada", "operator").accepted().operator, "sam", "")
			happen(r, sam)
			if _, err := sam.send(sam.passcode()); !fault.Is(err, fault.Unauthenticated) && !fault.Is(err, fault.Denied) {
				t.Errorf("got %v, want a rejection", err)
			}
		})
	}
}

func TestInvitationGrantsNoMoreThanSettingThePassword(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	ada := invited(r.Stage, "ada", "operator").accepted()
	invited(r.Stage, "ben", "operator")
	r.Op(engine.Write, "sys/teams/shop", `{"admins": ["ada"]}`)
	r.By(ada.token(ada.passcode())).Rejects(engine.Write, invitationsPath, `{"name": "sam"}`, "your team roles do not allow")
	r.Policy("desk", `path "auth/userpass/users/*" { capabilities = ["create", "update", "delete"] }
		path "auth/userpass/users/kim/totp" { capabilities = ["deny"] }`)
	desk := r.By(r.NamedToken("desk", "desk").Token)
	invited(desk, "kim", "").accepted()
	for input, want := range map[string]string{
		`{"name": "sam", "operator": true}`:   "full access",
		`{"name": "ada", "replace": true}`:    "full access",
		`{"name": "ben", "replace": true}`:    "full access",
		`{"name": "alice", "replace": true}`:  "full access",
		`{"name": "alice"}`:                   "--reset",
		`{"name": "kim", "replace": true}`:    "kim/totp",
		`{"name": "Kim", "replace": true}`:    "lowercase",
		`{"name": "kim/password"}`:            "slash",
		`{"name": "x", "auth_path": "token"}`: "no userpass method",
	} {
		desk.Rejects(engine.Write, invitationsPath, input, want)
	}
	r.Rejects(engine.Write, invitationsPath, `{"name": "kim", "operator": true}`, "kim --reset --operator")
	invited(desk, "lee", "").accepted()
	lee := invited(desk, "lee", "reset")
	r.BoundApprover("lee", lee.invitation.Invitee.EntityId)
	if _, err := lee.send(lee.passcode()); !fault.Is(err, fault.Denied) {
		t.Errorf("the reset of a person who has become an operator: %v", err)
	}

	sam := invited(desk, "sam", "")
	content, _ := enrolltoken.ParseInvitation(sam.invitation.Token)
	for _, content.Username = range []string{"", "ben"} {
		sam.invitation.Token, _ = enrolltoken.Encode(content)
		_, asServer := tryEnroll(r.Stage, sam.invitation.Token)
		if _, err := sam.send(""); err == nil || asServer == nil {
			t.Errorf("an invitation that was edited to %q works", content.Username)
		}
	}
	content.Username, content.Operator = "sam", true
	if sam.invitation.Token, _ = enrolltoken.Encode(content); sam.accepted().operator != nil {
		t.Error("an edited invitation made an operator")
	}
}

func TestInviterAndInviteeCannotApproveEachOther(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	ada, ben := invited(r.Stage, "ada", "operator").accepted(), invited(r.Stage, "ben", "operator").accepted()
	sam := invited(ada.operator, "sam", "operator").accepted()
	login := r.By(sam.token(sam.passcode()))
	caller := func(s *scenario.Stage) *access.Caller {
		v, _ := state.From(r.Node.FSM.State())
		record := r.Services.Tokens.RecordOf(v, s.Bearer)
		if s.Bearer == "" {
			record, _ = r.Services.Authority.Holder(s.Operator, r.Node.Now())
		}
		c, err := r.Services.Tokens.Caller(v, record)
		if c == nil {
			t.Fatal("no caller: ", err)
		}
		return c
	}
	for pair, want := range map[[2]*scenario.Stage]bool{
		{ada.operator, login}: false, {ada.operator, sam.operator}: false, {ben.operator, login}: true, {ben.operator, ada.operator}: true,
	} {
		for i := range pair {
			author, approver := caller(pair[i]), caller(pair[1-i])
			if err := twoperson.Check(twoperson.Of(author), approver); (err == nil) != want {
				t.Errorf("%s approves for %s: %v", approver.Name, author.Name, err)
			}
		}
	}
}

func TestAcceptedResetRevokesCredentials(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	before := invited(r.Stage, "ada", "operator").accepted()
	login := before.token(before.passcode())
	child := r.BoundApprover("ada", before.invitation.Invitee.EntityId).Op(engine.Write, "auth/token/create", `{"policies": ["web"]}`).Text("token")
	after := invited(r.Stage, "ada", "operator reset")
	if !isValid(r.Stage, login) || !isValid(r.Stage, child) {
		t.Fatal("the tokens do not work before the acceptance")
	}
	after.accepted()
	shutOut(before.operator, "the former certificate")
	if isValid(r.Stage, login) || isValid(r.Stage, child) || before.token(after.passcode()) != "" || after.token(before.factor.RecoveryCodes[0]) != "" {
		t.Error("a former token, password or recovery code works")
	}
	if !isValid(r.Stage, after.token(after.passcode())) || after.invitation.Invitee.EntityId != before.invitation.Invitee.EntityId {
		t.Error("the new password does not log in as the same person")
	}
	if again, err := after.send(""); err != nil || again.Totp != nil || !scenario.CertificateIn(t, again.Certificate).Equal(after.operator.Operator) {
		t.Errorf("a retry with the same key: %v, %v", again, err)
	}
	after.csr = newCSR(r.Stage)
	if again, err := after.send(after.passcode()); err != nil || again.Certificate != "" || again.Accepted || again.AlreadyAccepted == nil {
		t.Errorf("a retry with another key: %v, %v", again, err)
	}
}

func TestInvitationOutlastsARenewalOfItsInviter(t *testing.T) {
	t.Parallel()
	ada := renewedAfter(invited(withUserpass(t).Stage, "ada", "operator").accepted().operator, 0)
	sam := invited(ada, "sam", "")
	renewedAfter(ada, fullDay)
	sam.accepted()
}

func TestAcceptanceEndsOnlyTheInviteesLockout(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	sam, kim, early := invited(r.Stage, "sam", "").accepted(), invited(r.Stage, "kim", "").accepted(), invited(r.Stage, "lee", "")
	for range 5 {
		for _, g := range []*guest{sam, kim, early} {
			g.token("forgotten")
		}
	}
	for g, want := range map[*guest]bool{invited(r.Stage, "sam", "reset").accepted(): true, early.accepted(): true, kim: false} {
		if isValid(r.Stage, g.token(g.passcode())) != want {
			t.Errorf("%s logs in: %v", g.invitation.Name, !want)
		}
	}
}

func TestInvitationByAnOperatorNamesTheEntity(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	r.Op(engine.Write, "identity/entity", `{"name": "Kim"}`)
	r.Policy("desk", `path "auth/userpass/users/*" { capabilities = ["create", "update"] }`)
	for g, want := range map[*guest]string{
		invited(r.Stage, "sam", ""):                                  "sam",
		invited(r.Stage, "ann@example.com", ""):                      "ann@example.com",
		invited(r.Stage, "kim", "reset"):                             "",
		invited(r.By(r.NamedToken("desk", "desk").Token), "lee", ""): "",
	} {
		id := g.invitation.Invitee.EntityId
		if got := r.Op(engine.Read, "identity/entity/name/"+cmp.Or(want, "entity_"+id), "").Text("id"); got != id {
			t.Errorf("%s has the entity %s, want %s", g.invitation.Name, got, id)
		}
	}
}

func TestInvitationInANamespace(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	n := r.NewNamespace("shop")
	n.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	n.Rejects(engine.Write, invitationsPath, `{"name": "sam", "operator": true}`, "root namespace")
	sam := invited(n, "sam", "")
	lists := func(s *scenario.Stage) bool {
		return strings.Contains(fmt.Sprint(s.Op(engine.Read, "sys/enrollment/tokens", "")), sam.invitation.Id)
	}
	if content, _ := enrolltoken.ParseInvitation(sam.invitation.Token); content.Namespace != "shop" || len(content.Ca) == 0 || !lists(n) || lists(r.Stage) {
		t.Error("the invitation does not belong to its namespace")
	}
	if !isValid(n, sam.accepted().token(sam.passcode())) || lists(n) {
		t.Error("the login fails, or the invitation is still listed")
	}
}

func TestOperatorCertificatesRenewOrExpire(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	first := invited(r.Stage, "ada", "operator").accepted().operator
	server := enrolled(r.Stage, "web-1")
	for _, days := range []time.Duration{29, 2} {
		if server = renewedAfter(server, days*fullDay); enrollmentOf(first).RenewalDue != (days == 2) {
			t.Error("a renewal must be due after 30 days, and not before")
		}
	}
	ada := renewedAfter(first, 0)
	if who, _ := ca.Identify(ada.Operator); who.Role != ca.Operator {
		t.Errorf("renewed as %v", who.Role)
	}
	said := r.Activate(scenario.Statement("alias=ada", order.Disable))
	shutOut(ada, "under an order for the entity")
	r.Undo(said)

	for range 14 {
		server = renewedAfter(server, 26*fullDay)
	}
	enrollmentOf(ada)
	server = renewedAfter(server, 2*fullDay)
	shutOut(ada, "a year after the last renewal")
	shutOut(r.Stage, "the first operator")
	server.Must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))

	begun := presenting(r.Stage, nil).Must(engine.Write, "sys/generate-root/holder", &conclavev1.StartRootRequest{Key: string(r.Init.Shares[0]), Operator: "ada"}).(*conclavev1.RootStatus)
	var root []byte
	for i, share := range r.Init.Shares[:2] {
		m, err := r.SubmitShare("sys/generate-root/update", share, begun.Nonce)
		out, _ := m.(*conclavev1.RootStatus)
		if root, _ = base64.RawStdEncoding.DecodeString(out.GetEncodedToken()); (len(root) > 0) != (i == 1) {
			t.Fatalf("after %d shares: %v, %v", i+1, out, err)
		}
	}
	for i := range root {
		root[i] ^= begun.Otp[i]
	}
	again := invited(r.By(string(root)), "ada", "operator reset")
	r.By(string(root)).Op(engine.Write, "auth/token/revoke-self", "")
	again.accepted().operator.Op(engine.Read, "sys/certificates", "")
}
