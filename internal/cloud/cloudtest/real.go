package cloudtest

import (
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testguard"
)

// Real returns the variables CONCLAVE_TEST_<name>, which describe a real account, and lets the test
// reach the internet. It returns nil if none is set. The vendors' own variables never select an
// account, so that no test uses a developer's account by accident.
func Real(t testing.TB, names ...string) map[string]string {
	t.Helper()
	values := map[string]string{}
	var missing []string
	for _, name := range names {
		if values[name] = os.Getenv("CONCLAVE_TEST_" + name); values[name] == "" {
			missing = append(missing, "CONCLAVE_TEST_"+name)
		}
	}
	if len(missing) == len(names) {
		return nil
	}
	if len(missing) > 0 {
		t.Fatalf("to test a real account, also set %s", strings.Join(missing, ", "))
	}
	t.Cleanup(testguard.AllowInternet())
	return values
}
