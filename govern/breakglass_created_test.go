package govern_test

import (
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// intrusion is an incident in which a token with all permissions has leaked.
type intrusion struct {
	*scenario.Incident
	leaked   *conclavev1.LoginResponse
	intruder *scenario.Stage
	said     *conclavev1.OrderStatement
}

func withIntrusion(t *testing.T, test func(*intrusion)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := &intrusion{Incident: scenario.NewIncident(t, userpass.WeakEngine())}
		r.Policy("all", `path "*" { capabilities = ["create", "read", "update", "sudo"] }`)
		r.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
		r.RunnerLogin()
		r.leaked = r.NamedToken("leaked", "all")
		r.intruder = r.By(r.leaked.Token)
		test(r)
	})
}

func orphanOf(by *scenario.Stage, name string) *conclavev1.LoginResponse {
	return by.Token(&conclavev1.CreateTokenRequest{DisplayName: name, Policies: []string{"all"}, NoParent: true})
}

func (r *intrusion) order(actions ...string) {
	r.said = r.Activate(scenario.Statement("token="+r.leaked.Accessor, actions...))
}

// expectResidual waits until the order rests, and compares the names of its residual targets.
func (r *intrusion) expectResidual(want ...string) {
	r.Helper()
	r.Until(func() error {
		if now := r.StateOf(r.said); now == order.Running {
			return fmt.Errorf("the order is %s", now)
		}
		return nil
	})
	var got []string
	for _, t := range r.TargetsOf(r.said) {
		if t.Status == order.Residual {
			got = append(got, t.Name)
		}
	}
	slices.Sort(got)
	if now := r.StateOf(r.said); !slices.Equal(got, want) || (now == order.Done) != (len(want) == 0) {
		r.Fatalf("the order is %s with the residual targets %q, want %q", now, got, want)
	}
}

func (r *intrusion) revoke(token *conclavev1.LoginResponse) {
	r.Write("auth/token/revoke-accessor", `{"accessor": %q}`, token.Accessor)
}

func (r *intrusion) accept() {
	r.Alice.Write(scenario.OrdersPath+"/"+r.said.Id+"/accept", `{"reason": "they are ours"}`)
}

// An order only mentioned some of these as an exclusion, and was done.
func TestCreatedCredentialsAreResidualUntilRevoked(t *testing.T) {
	withIntrusion(t, func(r *intrusion) {
		r.NewNamespace("team")
		orphan := orphanOf(r.intruder, "orphan")
		r.intruder.In("team").Token(&conclavev1.CreateTokenRequest{DisplayName: "below", Policies: []string{"default"}, NoParent: true, TtlSeconds: 600})
		r.intruder.Write("auth/userpass/users/eve", `{"password": "correct horse battery"}`)
		secretID := r.intruder.Write("auth/approle/role/runner/secret-id", `{}`)
		enrollment := r.intruder.EnrollmentToken("web-1")
		r.intruder.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "mallory", Role: conclavev1.Role_ROLE_CLIENT, Policies: []string{"all"}, CertificateRequest: scenario.CSR(r),
		})
		orphanOf(r.Stage, "unrelated")
		if plan := r.PlanOf("token="+r.leaked.Accessor, order.Revoke); order.Count(plan.Counts, order.Residual) != 6 {
			r.Errorf("the plan has %v", plan.Counts)
		}

		r.order(order.Revoke)
		r.expectResidual("certificate mallory", "enrollment-token web-1", "secret-id auth/approle/role/runner", "token below", "token orphan", "user eve")
		serial := ""
		for _, t := range r.TargetsOf(r.said) {
			if !strings.Contains(r.AuditText(), t.Id) || strings.Contains(t.Detail, "--namespace team") != (t.Name == "token below") {
				r.Errorf("the audit log lacks the target, or its command has the wrong namespace: %v", t)
			}
			if t.Name == "certificate mallory" {
				serial = t.Id
			}
		}
		r.revoke(orphan)
		r.Write("auth/userpass/users/eve/password", `{"password": "another horse battery"}`)
		r.Write("auth/approle/role/runner/secret-id-accessor/destroy", `{"secret_id_accessor": %q}`, secretID["secret_id_accessor"])
		r.Op(engine.Delete, "sys/enrollment/tokens/"+enrollment.Id, "")
		r.Advance(11 * time.Minute)
		r.expectResidual("certificate mallory")
		r.Op(engine.Delete, "sys/certificates/"+serial, "")
		r.expectResidual()
	})
}

func TestAcceptanceDoesNotCoverWhatARevokedCredentialCreated(t *testing.T) {
	withIntrusion(t, func(r *intrusion) {
		service, first := orphanOf(r.intruder, "service"), orphanOf(r.intruder, "first")
		r.order(order.Revoke)
		r.expectResidual("token first", "token service")
		second := orphanOf(r.By(first.Token), "second")
		batch := r.By(first.Token).Token(&conclavev1.CreateTokenRequest{Policies: []string{"ci"}, NoParent: true, Type: "batch"})
		r.revoke(first)
		r.accept()
		r.expectResidual("token second")
		r.revoke(second)
		r.expectResidual()
		r.ExpectTokens(true, service.Token)
		r.ExpectTokens(false, batch.Token)
	})
}

// A SecretID for one use and an enrollment token are gone once the intruder has used them.
func TestWhatACreatedCredentialObtainedIsResidual(t *testing.T) {
	withIntrusion(t, func(r *intrusion) {
		between := orphanOf(r.intruder, "between")
		secretID := r.By(between.Token).Write("auth/approle/role/runner/secret-id", `{"num_uses": 1}`)["secret_id"]
		r.By("").Login("approle", fmt.Sprintf(`{"role_id": "runner-id", "secret_id": %q}`, secretID))
		request := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: scenario.CSR(r)})
		r.Must(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: r.By(between.Token).EnrollmentToken("web-1").Token, Csr: string(request)})
		r.revoke(between)
		r.revoke(r.leaked)
		r.order(order.Revoke)
		r.expectResidual("certificate web-1", "token runner")
		r.accept()
		r.expectResidual()
	})
}

func TestCreatedBatchTokensAreBlockedWithTheirCreator(t *testing.T) {
	withIntrusion(t, func(r *intrusion) {
		in := &conclavev1.CreateTokenRequest{Policies: []string{"ci"}, NoParent: true, Type: "batch"}
		created, unrelated := r.intruder.Token(in).Token, r.Token(in).Token
		r.order(order.Disable)
		r.expectResidual()
		if r.Served(created, "ci/prod") || !r.Served(unrelated, "ci/prod") {
			r.Error("the order blocks the wrong batch token")
		}
		r.Undo(r.said)
		if !r.Served(created, "ci/prod") {
			r.Error("the batch token is blocked after the undo")
		}
	})
}

func TestSecretIDWithoutACreatorIsResidualIfTheCallerMayCreateIt(t *testing.T) {
	withIntrusion(t, func(r *intrusion) {
		r.CommitDirectly(func(tx *state.Tx) error {
			for record, x := range tx.View.Scan("", "") {
				if !strings.Contains(record, "/secret/") {
					continue
				}
				s, err := state.Read(tx, record, new(peerv1.SecretIDRecord))
				if err != nil {
					return err
				}
				s.Creators = nil
				return state.Write(tx, record, s, x.Expires)
			}
			return nil
		})
		if plan := r.PlanOf("token="+r.NamedToken("reader", "ci").Accessor, order.Revoke); order.Count(plan.Counts, order.Residual) > 0 {
			r.Errorf("the plan for a token that cannot create SecretIDs has %v", plan.Counts)
		}
		r.order(order.Revoke)
		r.expectResidual("secret-id auth/approle/role/runner")
	})
}
