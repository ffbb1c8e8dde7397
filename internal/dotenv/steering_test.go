package dotenv

import (
	"strings"
	"testing"
)

// The list had only the names that matter on Unix.
func TestNamesThatSteerOnWindows(t *testing.T) {
	t.Parallel()
	for name := range strings.FieldsSeq("Path ComSpec PATHEXT PSModulePath COR_PROFILER COR_PROFILER_PATH_64 CORECLR_ENABLE_PROFILING CORECLR_NOTIFICATION_PROFILERS DOTNET_PROFILER_PATH") {
		if !steersOn("windows", name) || steersOn("linux", name) {
			t.Errorf("%s must be rejected on Windows, and only there", name)
		}
	}
	if steersOn("windows", "DOTNET_ENVIRONMENT") {
		t.Error("an ordinary setting is rejected")
	}
}
