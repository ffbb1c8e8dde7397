package dotenv

import (
	"strings"
	"testing"
)

// The list had only the names that matter on Unix.
func TestNamesThatSteerOnWindows(t *testing.T) {
	t.Parallel()
	for name := range strings.FieldsSeq("ComSpec PATHEXT PSModulePath COR_PROFILER COR_PROFILER_PATH_64 CORECLR_ENABLE_PROFILING CORECLR_NOTIFICATION_PROFILERS DOTNET_PROFILER_PATH") {
		if !SteersWindows(name) || Steers(strings.ToUpper(name)) {
			t.Errorf("%s must cause a warning, and no error", name)
		}
	}
	if SteersWindows("DOTNET_ENVIRONMENT") {
		t.Error("an ordinary setting causes a warning")
	}
}
