//go:build accept && linux

package breakglass

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// drill runs the command of the README, and returns its output and its report in both forms.
func (s *site) drill() (output string, files []string, err error) {
	command := regexp.MustCompile("`conclave (breakglass drill[^`]*)`").FindStringSubmatch(document(s.T, "README.md"))
	if command == nil {
		s.Fatal("the README has no drill")
	}
	folder := s.TempDir()
	output, err = s.Try("", append(strings.Fields(command[1]), "--out", folder)...)
	if files, _ = filepath.Glob(filepath.Join(folder, "*")); len(files) != 2 {
		s.Fatalf("the drill has written %v: %v", files, err)
	}
	return output, files, err
}

func TestDrill(t *testing.T) {
	testsize.Alone(t)
	s := newSite(t, harness.Options{Build: faults}).withDatabase().withApprovers()
	output, passed, err := s.drill()
	if err != nil || !regexp.MustCompile(`Database accounts +pass`).MatchString(output) {
		t.Errorf("%v\n%s", err, output)
	}
	s.awaitAccounts(0)
	if left := s.Cluster.Run("", "namespace", "list") + s.Cluster.Run("", "operator", "cert", "list"); strings.Contains(left, order.DrillPrefix) {
		t.Errorf("the drill has left something:\n%s", left)
	}

	deaf := s.Others(s.Leader())[0]
	deaf.Stop()
	deaf.Env = []string{"CONCLAVE_OFF=cutoff"}
	deaf.Start()
	deaf.AwaitReady()
	sabotaged, failed, err := s.drill()
	blamed := regexp.MustCompile(`Cut-off on (\w+) +FAIL.*`).FindAllStringSubmatch(sabotaged, -1)
	if err == nil || len(blamed) != 1 || blamed[0][1] != deaf.ID {
		t.Fatalf("%s has missed the order: %v\n%s", deaf.ID, err, sabotaged)
	}

	for _, n := range s.Nodes {
		n.Kill()
	}
	for _, file := range slices.Concat(passed, failed) {
		s.Cluster.Run("", "breakglass", "verify", file)
	}
	for _, file := range failed {
		text, err := os.ReadFile(file)
		s.ok(err)
		s.ok(os.WriteFile(file, []byte(strings.NewReplacer("false", "true", ">failed<", ">passed<").Replace(string(text))), 0o600))
		if _, err := s.Try("", "breakglass", "verify", file); err == nil || !regexp.MustCompile(`it was (altered|modified)`).MatchString(err.Error()) {
			t.Errorf("a %s report that was made to pass: %v", filepath.Ext(file), err)
		}
	}
	harness.Report(t, "it passes, verifies offline, and fails where a node misses the order", "%d objectives met; both reports verify offline, altered ones do not; sabotaged: %s",
		strings.Count(output, " pass "), strings.Join(strings.Fields(blamed[0][0]), " "))
}
