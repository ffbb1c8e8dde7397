//go:build accept && linux

package terraform

import (
	"net/http"
	"regexp"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// unreadable matches the reasons for what no import can copy.
var unreadable = regexp.MustCompile(`cannot be read|does not export CA keys|addresses are imported unchanged|the source rotates its password|the other settings are imported`)

// checkImport finds settings that Vault returns in a form that the import cannot write, or that it
// does not recognize when it runs again.
func checkImport(t *testing.T, v *harness.DevVault) {
	to := clienttest.New(t)
	for round := range 2 {
		report, err := vaultimport.Run(t.Context(), &vaultimport.Source{Address: v.Address, Token: v.Token, HTTP: new(http.Client)}, to, vaultimport.Options{})
		if err != nil {
			t.Fatal(err)
		}
		for _, left := range report.Left {
			if !unreadable.MatchString(left.Reason) {
				t.Errorf("import %d: %s: %s", round+1, left.Path, left.Reason)
			}
		}
		if copied := len(report.Copied) > 0; copied != (round == 0) {
			t.Errorf("import %d copied %v", round+1, report.Copied)
		}
	}
}
