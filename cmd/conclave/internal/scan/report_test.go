package scan

import (
	"testing"

	"github.com/conclave-secrets/conclave/scan"
)

// With equal settings, a scan from another directory would close the findings that it has excluded.
func TestSettingsDependOnResolvedPatterns(t *testing.T) {
	t.Parallel()
	from := func(dir string) string {
		return settingsOf(Command(), scan.Scope{Resolved: map[string]string{"a/b": dir + "/a/b"}})
	}
	if from("/srv") == from("/opt") {
		t.Fatal("the settings are equal")
	}
}
