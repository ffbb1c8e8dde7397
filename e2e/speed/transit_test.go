//go:build accept && linux

package speed

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// transitRequests mounts the engine, and returns an encryption of 1 KiB, a signature and a batch of
// 100 encryptions. The system's token can then send them.
func (s *system) transitRequests() (encrypt, sign, batch request) {
	s.token = s.root
	s.must("PUT", "sys/mounts/transit", `{"type": "transit"}`)
	s.must("PUT", "transit/keys/aes", `{}`)
	s.must("PUT", "transit/keys/ed", `{"type": "ed25519"}`)
	s.must("PUT", "sys/policies/acl/transit", `{"policy": %q}`, `path "transit/encrypt/aes" { capabilities = ["update"] }
path "transit/sign/ed" { capabilities = ["update"] }`)
	s.token = s.must("POST", "auth/token/create", `{"policies": ["app", "transit"], "ttl": "2h"}`).Auth.ClientToken
	data := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("0123456789abcdef", 64)))
	one := `{"plaintext":"` + data + `"}`
	return request{"PUT", "transit/encrypt/aes", []byte(one)}, request{"PUT", "transit/sign/ed", []byte(`{"input":"` + data + `"}`)},
		request{"PUT", "transit/encrypt/aes", []byte(`{"batch_input":[` + strings.Repeat(one+",", 99) + one + `]}`)}
}

func TestTransitAgainstVault(t *testing.T) {
	testsize.Bench(t)
	vault := startVault(t)
	c := startCluster(t, harness.Options{})
	ours := conclave(t, c, c.Leader())
	vault.transitRequests()
	encrypt, sign, batch := ours.transitRequests()
	table := []string{"| operation | CPU, Conclave | CPU, Vault | ratio | per second, Conclave | Vault |", "|---|--:|--:|--:|--:|--:|"}
	var figures []string
	for _, x := range []struct {
		name string
		request
	}{{"encrypt 1 KiB", encrypt}, {"Ed25519 signature", sign}, {"batch of 100", batch}} {
		m := inTurns(t, 3, 2*time.Second, ours.way(x.request, 64), vault.way(x.request, 64))
		profile(t, c, strings.ReplaceAll(x.name, " ", "-"), ours.way(x.request, 64))
		figures = append(figures, fmt.Sprintf("%s %.1fx", x.name, m[1].CPU/m[0].CPU))
		table = append(table, fmt.Sprintf("| %s | %.0f µs | %.0f µs | %.1f | %.0f | %.0f |", x.name, m[0].CPU, m[1].CPU, m[1].CPU/m[0].CPU, m[0].PerSecond, m[1].PerSecond))
	}
	m := inTurns(t, 3, 2*time.Second, ours.way(encrypt, 64), ours.way(ours.read, 64))
	harness.Table(t, strings.Join(table, "\n"))
	harness.Figure(t, "64 HTTP clients at the leaders of two clusters of three nodes with audit logs; medians of 3 turns of 2 s",
		"at least 6.8x, 6x, 4x; at most 1.3 KV reads", "operations per second of server CPU against Vault: %s; an encryption costs %.2f KV reads",
		strings.Join(figures, ", "), m[0].CPU/m[1].CPU)
}
