package vaultimport_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
)

// The settings of the server were in neither the cluster nor the report.
func TestImportCopiesCORSAndListsOtherSettings(t *testing.T) {
	t.Parallel()
	const cors = "sys/config/cors"
	to := clienttest.New(t)
	answers := map[string]string{
		"sys/mounts": `{"pki/": {"type": "pki"}}`, "sys/auth": `{}`,
		cors:                                  `{"enabled": true, "allowed_origins": ["https://Shop.example"], "allowed_headers": ["X-Trace"]}`,
		"sys/quotas/config":                   `{"enable_rate_limit_audit_logging": false, "rate_limit_exempt_paths": ["secret/"]}`,
		"sys/rotate/config":                   `{"enabled": true, "interval": "720h0m0s", "max_operations": 3865470566}`,
		"sys/config/auditing/request-headers": `{"headers": {"correlation-id": {"hmac": false}}}`,
		"sys/plugins/pins":                    forbidden,
		"pki/config/crl":                      `{"expiry": "72h", "enable_delta": true, "delta_rebuild_interval": "15m"}`,
	}
	source := vault(t, answers)
	listed := map[string]string{}
	for _, note := range run(t, source, to).Notes {
		if strings.Contains(note.Reason, "Vault's defaults") {
			listed[note.Path] = note.Reason[strings.LastIndexByte(note.Reason, ' ')+1:]
		}
	}
	if d := cmp.Diff(map[string]string{
		"sys/quotas/config": "rate_limit_exempt_paths", "sys/rotate/config": "interval", "pki/config/crl": "enable_delta", "sys/config": "sys/plugins/pins",
	}, listed); d != "" {
		t.Error(d)
	}
	expect := func(o vaultimport.Options, want string) {
		t.Helper()
		r, err := vaultimport.Run(t.Context(), source, to, o)
		if got := fmt.Sprint(read(t, to, cors)); err != nil || !strings.Contains(got, want) || strings.Contains(fmt.Sprint(r.Left), cors) {
			t.Errorf("CORS is %s, want %s; not imported: %v: %v", got, want, r.Left, err)
		}
	}
	expect(vaultimport.Options{}, "X-Trace] allowed_origins:[https://shop.example]")
	answers[cors] = `{"enabled": true, "allowed_origins": ["https://tools.example"]}`
	expect(vaultimport.Options{Update: true}, "[https://tools.example]")
	answers[cors] = forbidden
	expect(vaultimport.Options{Prune: true}, "[https://tools.example]")
	answers[cors] = `{"enabled": false}`
	expect(vaultimport.Options{Prune: true}, "enabled:false")
}
