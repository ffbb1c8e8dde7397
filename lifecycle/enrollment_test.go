package lifecycle_test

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
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func newCSR(s *scenario.Stage) string {
	der, err := coretest.Request()
	if err != nil {
		s.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

// presenting returns a caller with only a certificate, which may be nil.
func presenting(s *scenario.Stage, cert *x509.Certificate) *scenario.Stage {
	own := s.By("")
	own.Operator = cert
	return own
}

func tryEnroll(s *scenario.Stage, token string) (*scenario.Stage, error) {
	out, err := s.Do(presenting(s, nil).Request(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: token, Csr: newCSR(s)}))
	return enrolledBy(s, out), err
}

func tryRenew(s *scenario.Stage) (*scenario.Stage, error) {
	out, err := s.Do(s.Request(engine.Write, "sys/enrollment/renew", &conclavev1.RenewCertificateRequest{Csr: newCSR(s)}))
	return enrolledBy(s, out), err
}

func enrolledBy(s *scenario.Stage, out any) *scenario.Stage {
	r, _ := out.(*conclavev1.EnrolledCertificate)
	block, _ := pem.Decode([]byte(r.GetCertificate()))
	if block == nil {
		return nil
	}
	return presenting(s, scenario.Certificate(s, block.Bytes))
}

func enrolled(s *scenario.Stage, name string) *scenario.Stage {
	s.Helper()
	server, err := tryEnroll(s, s.EnrollmentToken(name).Token)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return server
}

func renewedAfter(s *scenario.Stage, d time.Duration) *scenario.Stage {
	s.Helper()
	s.Node.Clock = s.Node.Clock.Add(d)
	next, err := tryRenew(s)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return next
}

func enrollmentOf(s *scenario.Stage) *conclavev1.EnrolledCertificate {
	s.Helper()
	return s.Must(engine.Read, "sys/enrollment/self", new(conclavev1.EnrollmentEmpty)).(*conclavev1.EnrolledCertificate)
}

// shutOut fails the test if the caller can read or renew.
func shutOut(s *scenario.Stage, what string) {
	s.Helper()
	_, read := s.Do(s.Request(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest)))
	_, renew := tryRenew(s)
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
	r := scenario.NewIncident(t)
	first := enrolled(r.Stage, "web-1")
	was := enrollmentOf(first)
	child := first.Token(&conclavev1.CreateTokenRequest{Policies: []string{"web"}, TtlSeconds: 32 * 86400})
	if r.Node.Clock = r.Node.Clock.Add(renewalAge); was.RenewalDue || !enrollmentOf(first).RenewalDue {
		t.Error("a renewal must be due after half of the validity period, and not before")
	}
	_ = renewedAfter(first, 0) // the server crashes before it saves this one
	second := renewedAfter(first, 0)
	r.Node.Clock = r.Node.Clock.Add(15 * 24 * time.Hour)
	shutOut(first, "an expired certificate with a valid renewal")
	is := enrollmentOf(second)
	if is.Id != was.Id || is.Name != "web-1" || !slices.Equal(is.Policies, []string{"default", "web"}) || is.Serial == was.Serial {
		t.Errorf("renewed %v as %v", was, is)
	}
	second.Must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
	if !r.Served(child.Token, "web/prod") {
		t.Error("a token expired with the certificate that created it, although that was renewed")
	}
	if _, err := tryRenew(r.Stage); !fault.Is(err, fault.Denied) {
		t.Errorf("a certificate that is not enrolled renews: %v", err)
	}
}

func TestRenewalsOfOneServerAreBounded(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	saved := renewedAfter(enrolled(r.Stage, "web-1"), 0)
	lost := renewedAfter(saved, 0)
	for range 40 {
		renewedAfter(saved, 0)
	}
	shutOut(lost, "the oldest surplus renewal")
	saved.Must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
}

func TestRevocationCoversAllRenewals(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	for named := range 4 { // the first two have expired when they are named
		chain := []*scenario.Stage{enrolled(r.Stage, "web-1")}
		for range 3 {
			chain = append(chain, renewedAfter(chain[len(chain)-1], renewalAge))
		}
		neighbor := enrolled(r.Stage, "web-1")
		r.Must(engine.Delete, "sys/certificates/"+ca.Serial(chain[named].Operator), new(conclavev1.RevokeCertificateRequest))
		for i, server := range chain {
			shutOut(server, fmt.Sprintf("certificate %d after the revocation of %d", i, named))
		}
		renewedAfter(neighbor, 0)
	}
}

func TestOrdersCoverAllRenewals(t *testing.T) {
	t.Parallel()
	for _, action := range []string{order.Revoke, order.Disable, order.Quarantine} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t)
			for named := range 3 {
				chain := []*scenario.Stage{enrolled(r.Stage, "web-1")}
				for range 3 {
					chain = append(chain, renewedAfter(chain[len(chain)-1], renewalAge))
				}
				neighbor := enrolled(r.Stage, "web-1")
				said := r.Propose(scenario.Statement("certificate="+ca.Serial(chain[named].Operator), action))
				late := renewedAfter(chain[3], 0) // between the plan and its approval
				r.Alice.Approve(said)
				r.Bob.Approve(said)
				shutOut(chain[3], "a renewal of the named certificate")
				shutOut(late, "a renewal after the plan")
				renewedAfter(neighbor, 0)
				if r.Finish(said); action == order.Revoke {
					if list := r.Must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)); strings.Contains(fmt.Sprint(list), ca.Serial(late.Operator)) {
						t.Error("the order left the renewal's record")
					}
				}
				shutOut(late, "a renewal after the order is done")
			}
		})
	}
}

func TestOrdersBlockEnrollment(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	token := r.EnrollmentToken("web-1").Token
	said := r.Activate(scenario.Statement("certificate=web-*", order.Quarantine))
	if _, err := tryEnroll(r.Stage, token); !fault.Is(err, fault.Denied) {
		t.Errorf("enrollment under an order for the name: %v", err)
	}
	enrolled(r.Stage, "mail-1")
	r.Finish(said)
	r.Undo(said)
	r.Until(func() error { _, err := tryEnroll(r.Stage, token); return err })
}

func TestEnrollmentTokenEnds(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	typo, revoked, expired := r.EnrollmentToken("a"), r.EnrollmentToken("b"), r.EnrollmentToken("c")
	_, err := r.Do(presenting(r.Stage, nil).Request(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: typo.Token, Csr: "text"}))
	if !fault.Is(err, fault.Invalid) {
		t.Errorf("a malformed request: %v", err)
	}
	if _, err := tryEnroll(r.Stage, typo.Token); err != nil {
		t.Errorf("a malformed request used the token up: %v", err)
	}
	r.Must(engine.Delete, "sys/enrollment/tokens/"+revoked.Id, new(conclavev1.EnrollmentEmpty))
	left := r.Must(engine.Read, "sys/enrollment/tokens", new(conclavev1.ListEnrollmentTokensRequest)).(*conclavev1.ListEnrollmentTokensResponse).Tokens
	if len(left) != 1 || left[0].Id != expired.Id || left[0].Token != "" {
		t.Errorf("%d tokens are listed, want the unused one without its secret", len(left))
	}
	for _, token := range []*conclavev1.EnrollmentToken{typo, revoked, expired} {
		if token == expired {
			r.Node.Clock = r.Node.Clock.Add(time.Hour)
		}
		if _, err := tryEnroll(r.Stage, token.Token); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("token %s: %v", token.Name, err)
		}
	}
}

func TestServersOfAnAppFollowItsPoliciesAndRemoval(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	const app = "sys/apps/payments/api/prod"
	r.Op(engine.Write, app, `{"identity": "cert"}`)
	token := func() string {
		return r.Op(engine.Write, app+"/credential", `{"ttl_seconds": 604800}`).Text("credential")
	}
	first, err := tryEnroll(r.Stage, token())
	if err != nil {
		t.Fatal(err)
	}
	server, unused, neighbor := renewedAfter(first, 0), token(), enrolled(r.Stage, "web-1")
	r.Op(engine.Write, app, `{"identity": "cert", "policies": ["web"]}`)
	server.Must(engine.Read, "secret/data/web/prod", new(conclavev1.GetRequest))
	r.Op(engine.Delete, app, "")
	r.Op(engine.Write, app, `{"identity": "cert", "policies": ["web"]}`)
	shutOut(server, "a server of a removed app")
	if _, err := tryEnroll(r.Stage, unused); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a token of a removed app: %v", err)
	}
	renewedAfter(neighbor, 0)
}

func TestOnlyAServerThatStopsRenewingRaisesEvents(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		healthy, stopped, revoked := enrolled(s, "healthy"), enrolled(s, "stopped"), enrolled(s, "revoked")
		names := map[string]*scenario.Stage{"healthy": healthy, "stopped": stopped, "revoked": revoked}
		var metrics []float64
		after := func(d time.Duration, want string) {
			t.Helper()
			before := len(s.AuditText())
			s.Advance(d)
			stop := s.RunJobs("certificate-expiry", "tidy")
			<-time.After(5 * time.Minute)
			metrics = enrollmentMetrics(s)
			stop()
			var got []string
			for line := range strings.Lines(s.AuditText()[before:]) {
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
		renewedAfter(healthy, 0)
		after(8*24*time.Hour, "revoked expiring, stopped expiring")
		if !slices.Equal(metrics, []float64{3, 1, 2}) {
			t.Errorf("enrollments, renewals and overdue renewals: %v", metrics)
		}
		revoked.Must(engine.Write, "sys/enrollment/revoke-self", new(conclavev1.EnrollmentEmpty))
		after(5*24*time.Hour+time.Hour, "stopped expiring")
		after(24*time.Hour, "stopped expired")
	})
}

func TestRevokeOrderCoversUnusedEnrollmentTokens(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	enrolled(r.Stage, "web-1")
	for _, selector := range []string{"certificate=web-*", "all"} {
		named, other := r.EnrollmentToken("web-2").Token, r.EnrollmentToken("mail-1").Token
		if targets := r.Finish(r.Activate(scenario.Statement(selector, order.Revoke))); !strings.Contains(targets, "enrollment-token") {
			t.Errorf("the targets of %s: %s", selector, targets)
		}
		if _, err := tryEnroll(r.Stage, named); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("a token that %s selects: %v", selector, err)
		}
		if _, err := tryEnroll(r.Stage, other); (err != nil) != (selector == "all") {
			t.Errorf("a token for another name after %s: %v", selector, err)
		}
	}
}

func TestAppsDoNotEscapeOrders(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	const app = "sys/apps/web/api/prod"
	r.Policy("team", `path "secret/*" { capabilities = ["read", "list"] }
		path "sys/apps/web/*" { capabilities = ["create", "update"] }`)
	r.Op(engine.Write, app, `{"identity": "cert"}`)
	delegates := func(token string) bool {
		t.Helper()
		_, credential := r.As(token, engine.Write, app+"/credential", "")
		_, write := r.As(token, engine.Write, app, `{"identity": "cert"}`)
		if credential != nil && !fault.Is(credential, fault.Denied) || (credential == nil) != (write == nil) {
			t.Errorf("credential: %v; write: %v", credential, write)
		}
		return credential == nil
	}
	member, colleague := r.Token(&conclavev1.CreateTokenRequest{Policies: []string{"team"}}), r.Token(&conclavev1.CreateTokenRequest{Policies: []string{"team"}})
	r.Activate(scenario.Statement("token="+member.Accessor+" environment=prod", order.Quarantine))
	if delegates(member.Token) || !delegates(colleague.Token) {
		t.Error("exactly the quarantined member must be refused")
	}

	r.Op(engine.Write, "auth/token/roles/emergency", `{"allowed_policies": ["team"]}`)
	said := r.Activate(&conclavev1.OrderStatement{Actions: []string{order.Access}, Role: "emergency", TtlSeconds: 600})
	if delegates(r.Alice.Op(engine.Write, "sys/breakglass/access/"+said.Id, "").Text("token")) {
		t.Error("an emergency access token got a credential that outlasts it")
	}
}

func TestAuditLeadsFromACertificateToItsApp(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	const app = "sys/apps/web/api/prod"
	s.Op(engine.Write, app, `{"identity": "cert", "dry_run": true}`)
	s.Op(engine.Write, app, `{"identity": "cert"}`)
	token := s.Op(engine.Write, app+"/credential", "")
	server, err := tryEnroll(s, token.Text("credential"))
	if err != nil {
		t.Fatal(err)
	}
	renewed := renewedAfter(server, 0)
	s.Op(engine.Delete, app, "")
	for text, want := range map[string]int{
		`"policy_change":"create app.web.api.prod`: 1, `"policy_change":"delete app.web.api.prod`: 1,
		`"app_policies":"app.web.api.prod"`:                    2,
		`"enrollment_token_id":"` + token.Text("id"):           2,
		`"certificate_serial":"` + ca.Serial(server.Operator):  1,
		`"certificate_serial":"` + ca.Serial(renewed.Operator): 1,
	} {
		if got := strings.Count(s.AuditText(), text); got != want {
			t.Errorf("the audit log has %s %d times, want %d", text, got, want)
		}
	}
}

// enrollmentMetrics returns the numbers of enrollments, renewals and overdue renewals.
func enrollmentMetrics(s *scenario.Stage) (values []float64) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.Core)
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
