package drill_test

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/drill"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/drilltime"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func init() { drilltime.Allowance = testsize.Allowance }

func must[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
		return v
	}
}

const basics = "Order true, Logins true, Outside the scope true"

// verdicts lists the checks, except for the measurements that have passed.
func verdicts(r *conclavev1.DrillReport) string {
	var all []string
	for _, c := range r.Checks {
		if !c.Passed || c.Name != "Plan" && c.Name != "Audit" && !strings.HasPrefix(c.Name, "Cut-off") {
			all = append(all, fmt.Sprint(c.Name, " ", c.Passed))
		}
	}
	return strings.Join(all, ", ")
}

func operator(t *testing.T, config client.Config, name string) *client.Client {
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: must[[]byte](t)(ca.Request(key))}
	issued := must[*conclavev1.IssueCertificateResponse](t)(clienttest.Connect(t, config).Sys().IssueCertificate(t.Context(), request))
	text, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	config.Certificate, config.Key = ca.EncodeCertificates(issued.Certificate), bytes.Clone(text.Expose())
	return clienttest.Connect(t, config)
}

// The drill passed, and counted as the last one, although no real order was possible.
func TestDrillNeedsApprovers(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	r := must[*conclavev1.SignedDrillReport](t)(drill.Run(t.Context(), config)).Report
	ready := must[*conclavev1.BreakGlassReadiness](t)(clienttest.Connect(t, config).BreakGlass().Readiness(t.Context()))
	if r.Passed || ready.LastDrill != nil || verdicts(r) != "Approvers false, "+basics+", Recovery true" {
		t.Errorf("passed: %t, last drill: %v, checks: %s", r.Passed, ready.LastDrill, verdicts(r))
	}
}

func TestDrillExercisesEnginesAndApprovers(t *testing.T) {
	t.Parallel()
	for _, signs := range []bool{true, false} {
		t.Run(fmt.Sprint("the second approver signs: ", signs), func(t *testing.T) {
			t.Parallel()
			config := clienttest.Start(t, 1).Config
			c, ann, ben := clienttest.Connect(t, config), operator(t, config, "ann"), operator(t, config, "ben")
			unused := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
			defer unused.Close()
			for _, call := range []struct {
				path  string
				input map[string]any
			}{
				{"sys/breakglass/settings", map[string]any{"approvers": []map[string]string{{"name": "ann"}, {"name": "ben"}}, "threshold": 2}},
				{"sys/mounts/totp", map[string]any{"type": "totp"}},
				{"sys/mounts/old", map[string]any{"type": "kv-v1"}},
				{"sys/mounts/db", map[string]any{"type": "database"}},
				{"secret/data/a", map[string]any{"data": map[string]any{"a": "b"}}},
				{"old/a", map[string]any{"a": "b"}},
				{"totp/keys/a", map[string]any{"generate": true, "issuer": "i", "account_name": "a"}},
				{"db/config/pg", map[string]any{
					"plugin_name": "postgresql", "verify_connection": false, "username": "admin", "password": rand.Text(),
					"connection_url": "postgresql://{{username}}:{{password}}@" + unused.Addr().String() + "/postgres",
				}},
			} {
				if _, err := c.Call(t.Context(), "write", call.path, call.input); err != nil {
					t.Fatalf("%s: %v", call.path, err)
				}
			}
			o := drill.Options{ApprovalTime: time.Nanosecond, AskApprovers: func(id string) {
				for _, approver := range map[bool][]*client.Client{true: {ann, ben}, false: {ann}}[signs] {
					said := must[*conclavev1.Order](t)(approver.BreakGlass().Order(t.Context(), id)).Statement
					must[*conclavev1.Order](t)(approver.BreakGlass().Approve(t.Context(), said))
				}
			}}
			r := must[*conclavev1.SignedDrillReport](t)(drill.RunWith(t.Context(), config, o)).Report
			if want := fmt.Sprintf("Approvers true, %s, Approval %t, Recovery true, Engine kv true, Engine kv-v1 true, Engine totp true", basics, signs); verdicts(r) != want {
				t.Errorf("the checks are %v", r.Checks)
			}
			if omitted := strings.Join(r.Omitted, "\n"); strings.Count(omitted, "The kind ") != 1 || !strings.Contains(omitted, "The kind connection (1 in use) was not exercised") {
				t.Errorf("not covered: %s", omitted)
			}
		})
	}
}

// Every drill failed in a cluster with a transit key, which an order rotates without a person.
func TestDrillRotatesTransitKeys(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	c := clienttest.Connect(t, config)
	must[json.RawMessage](t)(c.Call(t.Context(), "write", "sys/mounts/transit", map[string]any{"type": "transit"}))
	must[json.RawMessage](t)(c.Call(t.Context(), "write", "transit/keys/a", nil))
	r := must[*conclavev1.SignedDrillReport](t)(drill.Run(t.Context(), config)).Report
	if verdicts(r) != "Approvers false, "+basics+", Recovery true, Engine transit true" {
		t.Errorf("the checks are %v", r.Checks)
	}
}

func TestDrillChecksRevocationLists(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	c := clienttest.Connect(t, config)
	for _, call := range [][2]string{
		{"sys/mounts/pki", `{"type": "pki"}`},
		{"pki/root/generate/internal", `{"common_name": "CA", "key_type": "ec"}`},
		{"sys/mounts/ssh", `{"type": "ssh"}`},
		{"ssh/config/ca", `{"key_type": "ed25519"}`},
	} {
		must[json.RawMessage](t)(c.Call(t.Context(), "write", call[0], json.RawMessage(call[1])))
	}
	r := must[*conclavev1.SignedDrillReport](t)(drill.Run(t.Context(), config)).Report
	if verdicts(r) != "Approvers false, Order true, Engine pki true, Engine ssh true, Logins true, Outside the scope true, Recovery true" {
		t.Errorf("the checks are %v", r.Checks)
	}
}
