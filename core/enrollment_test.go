package core_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func (s *stage) csr() string {
	der, err := coretest.Request()
	if err != nil {
		s.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

func (s *stage) enrollmentToken(name string) *conclavev1.EnrollmentToken {
	return s.must(engine.Write, "sys/enrollment/tokens", &conclavev1.CreateEnrollmentTokenRequest{Name: name, Policies: []string{"web"}}).(*conclavev1.EnrollmentToken)
}

// presenting returns a caller with only a certificate, which may be nil.
func (s *stage) presenting(cert *x509.Certificate) *stage {
	own := s.by("")
	own.Operator = cert
	return own
}

func (s *stage) tryEnroll(token string) (*stage, error) {
	out, err := s.do(s.presenting(nil).request(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: token, Csr: s.csr()}))
	return s.enrolledBy(out), err
}

func (s *stage) tryRenew() (*stage, error) {
	out, err := s.do(s.request(engine.Write, "sys/enrollment/renew", &conclavev1.RenewCertificateRequest{Csr: s.csr()}))
	return s.enrolledBy(out), err
}

func (s *stage) enrolledBy(out any) *stage {
	r, _ := out.(*conclavev1.EnrolledCertificate)
	block, _ := pem.Decode([]byte(r.GetCertificate()))
	if block == nil {
		return nil
	}
	return s.presenting(parse(s, block.Bytes))
}

func (s *stage) enrolled(name string) *stage {
	s.Helper()
	server, err := s.tryEnroll(s.enrollmentToken(name).Token)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return server
}

func (s *stage) renewedAfter(d time.Duration) *stage {
	s.Helper()
	s.node.clock = s.node.clock.Add(d)
	next, err := s.tryRenew()
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return next
}

func (s *stage) enrollment() *conclavev1.EnrolledCertificate {
	s.Helper()
	return s.must(engine.Read, "sys/enrollment/self", new(conclavev1.EnrollmentEmpty)).(*conclavev1.EnrolledCertificate)
}

// shutOut fails the test if the caller can read or renew.
func (s *stage) shutOut(what string) {
	s.Helper()
	_, read := s.do(s.request(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest)))
	_, renew := s.tryRenew()
	for _, err := range []error{read, renew} {
		if !fault.Is(err, fault.Unauthenticated) && !fault.Is(err, fault.Denied) {
			s.Errorf("%s: read: %v; renewal: %v", what, read, renew)
			return
		}
	}
}

const renewalAge = 16 * 24 * time.Hour

func TestRenewalKeepsTheCaller(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	first := r.enrolled("web-1")
	was := first.enrollment()
	child := first.token(&conclavev1.CreateTokenRequest{Policies: []string{"web"}, TtlSeconds: 32 * 86400})
	if r.node.clock = r.node.clock.Add(renewalAge); was.RenewalDue || !first.enrollment().RenewalDue {
		t.Error("a renewal must be due after half of the validity period, and not before")
	}
	_ = first.renewedAfter(0) // the server crashes before it saves this one
	second := first.renewedAfter(0)
	r.node.clock = r.node.clock.Add(15 * 24 * time.Hour)
	first.shutOut("an expired certificate with a valid renewal")
	is := second.enrollment()
	if is.Id != was.Id || is.Name != "web-1" || !slices.Equal(is.Policies, []string{"default", "web"}) || is.Serial == was.Serial {
		t.Errorf("renewed %v as %v", was, is)
	}
	second.must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
	if !r.served(child.Token, "web/prod") {
		t.Error("a token expired with the certificate that created it, although that was renewed")
	}
	if _, err := r.tryRenew(); !fault.Is(err, fault.Denied) {
		t.Errorf("a certificate that is not enrolled renews: %v", err)
	}
}

func TestRenewalsOfOneServerAreBounded(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	saved := r.enrolled("web-1").renewedAfter(0)
	lost := saved.renewedAfter(0)
	for range 40 {
		saved.renewedAfter(0)
	}
	lost.shutOut("the oldest surplus renewal")
	saved.must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
}

func TestRevocationCoversAllRenewals(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	for named := range 4 { // the first two have expired when they are named
		chain := []*stage{r.enrolled("web-1")}
		for range 3 {
			chain = append(chain, chain[len(chain)-1].renewedAfter(renewalAge))
		}
		neighbor := r.enrolled("web-1")
		r.must(engine.Delete, "sys/certificates/"+ca.Serial(chain[named].Operator), new(conclavev1.RevokeCertificateRequest))
		for i, server := range chain {
			server.shutOut(fmt.Sprintf("certificate %d after the revocation of %d", i, named))
		}
		neighbor.renewedAfter(0)
	}
}

func TestOrdersCoverAllRenewals(t *testing.T) {
	t.Parallel()
	for _, action := range []string{order.Revoke, order.Disable, order.Quarantine} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			r := setUpResponse(t)
			for named := range 3 {
				chain := []*stage{r.enrolled("web-1")}
				for range 3 {
					chain = append(chain, chain[len(chain)-1].renewedAfter(renewalAge))
				}
				neighbor := r.enrolled("web-1")
				said := r.propose(statement("certificate="+ca.Serial(chain[named].Operator), action))
				late := chain[3].renewedAfter(0) // between the plan and its approval
				r.alice.approve(said)
				r.bob.approve(said)
				chain[3].shutOut("a renewal of the named certificate")
				late.shutOut("a renewal after the plan")
				neighbor.renewedAfter(0)
				if r.finish(said); action == order.Revoke {
					if list := r.must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)); strings.Contains(fmt.Sprint(list), ca.Serial(late.Operator)) {
						t.Error("the order left the renewal's record")
					}
				}
				late.shutOut("a renewal after the order is done")
			}
		})
	}
}

func TestOrdersBlockEnrollment(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	token := r.enrollmentToken("web-1").Token
	said := r.give(statement("certificate=web-*", order.Quarantine))
	if _, err := r.tryEnroll(token); !fault.Is(err, fault.Denied) {
		t.Errorf("enrollment under an order for the name: %v", err)
	}
	r.enrolled("mail-1")
	r.finish(said)
	r.undo(said)
	r.until(func() error { _, err := r.tryEnroll(token); return err })
}

func TestEnrollmentTokenEnds(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	typo, revoked, expired := r.enrollmentToken("a"), r.enrollmentToken("b"), r.enrollmentToken("c")
	_, err := r.do(r.presenting(nil).request(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: typo.Token, Csr: "text"}))
	if !fault.Is(err, fault.Invalid) {
		t.Errorf("a malformed request: %v", err)
	}
	if _, err := r.tryEnroll(typo.Token); err != nil {
		t.Errorf("a malformed request used the token up: %v", err)
	}
	r.must(engine.Delete, "sys/enrollment/tokens/"+revoked.Id, new(conclavev1.EnrollmentEmpty))
	left := r.must(engine.Read, "sys/enrollment/tokens", new(conclavev1.ListEnrollmentTokensRequest)).(*conclavev1.ListEnrollmentTokensResponse).Tokens
	if len(left) != 1 || left[0].Id != expired.Id || left[0].Token != "" {
		t.Errorf("%d tokens are listed, want the unused one without its secret", len(left))
	}
	for _, token := range []*conclavev1.EnrollmentToken{typo, revoked, expired} {
		if token == expired {
			r.node.clock = r.node.clock.Add(time.Hour)
		}
		if _, err := r.tryEnroll(token.Token); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("token %s: %v", token.Name, err)
		}
	}
}

func TestServersOfAnAppFollowItsPoliciesAndRemoval(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	const app = "sys/apps/payments/api/prod"
	r.op(engine.Write, app, `{"identity": "cert"}`)
	token := func() string {
		return r.op(engine.Write, app+"/credential", `{"ttl_seconds": 604800}`).text("credential")
	}
	first, err := r.tryEnroll(token())
	if err != nil {
		t.Fatal(err)
	}
	server, unused, neighbor := first.renewedAfter(0), token(), r.enrolled("web-1")
	r.op(engine.Write, app, `{"identity": "cert", "policies": ["web"]}`)
	server.must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
	r.op(engine.Delete, app, "")
	r.op(engine.Write, app, `{"identity": "cert", "policies": ["web"]}`)
	server.shutOut("a server of a removed app")
	if _, err := r.tryEnroll(unused); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a token of a removed app: %v", err)
	}
	neighbor.renewedAfter(0)
}

func TestOnlyAServerThatStopsRenewingRaisesEvents(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		healthy, stopped, revoked := s.enrolled("healthy"), s.enrolled("stopped"), s.enrolled("revoked")
		names := map[string]*stage{"healthy": healthy, "stopped": stopped, "revoked": revoked}
		var metrics []float64
		after := func(d time.Duration, want string) {
			t.Helper()
			before := len(s.journal())
			s.later(d)
			stop := s.RunJobs("certificate-expiry", "tidy")
			<-time.After(5 * time.Minute)
			metrics = s.enrollmentMetrics()
			stop()
			var got []string
			for line := range strings.Lines(s.journal()[before:]) {
				for name, server := range names {
					for _, event := range []string{"expiring", "expired"} {
						if strings.Contains(line, "sys/secret/"+event) && strings.Contains(line, "sys/certificates/"+ca.Serial(server.Operator)) {
							got = append(got, name+" "+event)
						}
					}
				}
			}
			if slices.Sort(got); strings.Join(got, ", ") != want {
				t.Errorf("the events are %q, want %q", got, want)
			}
		}
		after(renewalAge, "")
		healthy.renewedAfter(0)
		after(8*24*time.Hour, "revoked expiring, stopped expiring")
		if !slices.Equal(metrics, []float64{3, 1, 2}) {
			t.Errorf("enrollments, renewals and overdue renewals: %v", metrics)
		}
		revoked.must(engine.Write, "sys/enrollment/revoke-self", new(conclavev1.EnrollmentEmpty))
		after(5*24*time.Hour+time.Hour, "stopped expiring")
		after(24*time.Hour, "stopped expired")
	})
}

func TestRevokeOrderCoversUnusedEnrollmentTokens(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	r.enrolled("web-1")
	for _, selector := range []string{"certificate=web-*", "all"} {
		named, other := r.enrollmentToken("web-2").Token, r.enrollmentToken("mail-1").Token
		if targets := r.finish(r.give(statement(selector, order.Revoke))); !strings.Contains(targets, "enrollment-token") {
			t.Errorf("the targets of %s: %s", selector, targets)
		}
		if _, err := r.tryEnroll(named); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("a token that %s selects: %v", selector, err)
		}
		if _, err := r.tryEnroll(other); (err != nil) != (selector == "all") {
			t.Errorf("a token for another name after %s: %v", selector, err)
		}
	}
}

func TestAppsDoNotEscapeOrders(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	const app = "sys/apps/web/api/prod"
	r.policy("team", `path "secret/*" { capabilities = ["read", "list"] }
		path "sys/apps/web/*" { capabilities = ["create", "update"] }`)
	r.op(engine.Write, app, `{"identity": "cert"}`)
	delegates := func(token string) bool {
		t.Helper()
		_, credential := r.as(token, engine.Write, app+"/credential", "")
		_, write := r.as(token, engine.Write, app, `{"identity": "cert"}`)
		if credential != nil && !fault.Is(credential, fault.Denied) || (credential == nil) != (write == nil) {
			t.Errorf("credential: %v; write: %v", credential, write)
		}
		return credential == nil
	}
	member, colleague := r.token(&conclavev1.CreateTokenRequest{Policies: []string{"team"}}), r.token(&conclavev1.CreateTokenRequest{Policies: []string{"team"}})
	r.give(statement("token="+member.Accessor+" environment=prod", order.Quarantine))
	if delegates(member.Token) || !delegates(colleague.Token) {
		t.Error("exactly the quarantined member must be refused")
	}

	r.op(engine.Write, "auth/token/roles/emergency", `{"allowed_policies": ["team"]}`)
	said := r.give(&conclavev1.OrderStatement{Actions: []string{order.Access}, Role: "emergency", TtlSeconds: 600})
	if delegates(r.alice.op(engine.Write, "sys/breakglass/access/"+said.Id, "").text("token")) {
		t.Error("an emergency access token got a credential that outlasts it")
	}
}

func TestAuditLeadsFromACertificateToItsApp(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	const app = "sys/apps/web/api/prod"
	s.op(engine.Write, app, `{"identity": "cert", "dry_run": true}`)
	s.op(engine.Write, app, `{"identity": "cert"}`)
	token := s.op(engine.Write, app+"/credential", "")
	server, err := s.tryEnroll(token.text("credential"))
	if err != nil {
		t.Fatal(err)
	}
	renewed := server.renewedAfter(0)
	s.op(engine.Delete, app, "")
	for text, want := range map[string]int{
		`"policy_change":"create app.web.api.prod`: 1, `"policy_change":"delete app.web.api.prod`: 1,
		`"app_policies":"app.web.api.prod"`:                    2,
		`"enrollment_token_id":"` + token.text("id"):           2,
		`"certificate_serial":"` + ca.Serial(server.Operator):  1,
		`"certificate_serial":"` + ca.Serial(renewed.Operator): 1,
	} {
		if got := strings.Count(s.journal(), text); got != want {
			t.Errorf("the audit log has %s %d times, want %d", text, got, want)
		}
	}
}

// enrollmentMetrics returns the numbers of enrollments, renewals and overdue renewals.
func (s *stage) enrollmentMetrics() (values []float64) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.core)
	families, err := registry.Gather()
	if err != nil {
		s.Fatal(err)
	}
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "conclave_enrollment_") {
			for _, m := range f.Metric {
				values = append(values, m.GetCounter().GetValue()+m.GetGauge().GetValue())
			}
		}
	}
	return values
}
