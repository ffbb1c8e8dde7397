package vaulthttp_test

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// checkComparison checks the verdicts against testdata/compared.tsv, which TestHvac in
// e2e/vaulthttp records and verifies. It adds the results to the endpoints.
func checkComparison(t *testing.T, all []*endpoint) {
	t.Helper()
	text, err := os.ReadFile("testdata/compared.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n")[1:] {
		f := strings.Split(line, "\t")
		path, method, call, status, differences := f[0], f[1], f[2], f[3], f[4]
		found := matching(all, method, path)
		switch served := len(found) > 0 && found[0].verdict != "not yet" && found[0].verdict != "never"; {
		case served && status == "not called":
			t.Errorf("%s %s is served: call %s in e2e/vaulthttp/testdata/hvac_calls", method, path, call)
		case !served && status != "not called":
			t.Errorf("%s %s was compared, but is no served endpoint in endpoints.tsv", method, path)
		}
		for _, e := range found {
			e.compared = e.compared || strings.HasPrefix(status, "2")
			if differences != "-" {
				e.measured = append(e.measured, strings.Split(differences, "; ")...)
			}
		}
	}
	for _, e := range all {
		switch {
		case len(e.measured) > 0 && e.verdict != "differs":
			t.Errorf(`%s %s: mark it as "differs", with the reason for %q`, e.method, e.path, e.measured)
		case e.verdict == "same" && !e.compared:
			t.Errorf(`%s %s: no comparison covers it; mark it as "not compared"`, e.method, e.path)
		case e.verdict == "not compared" && e.compared:
			t.Errorf(`%s %s: a comparison covers it; mark it as "same"`, e.method, e.path)
		}
	}
}

// notes returns the remark, followed by the measured differences.
func (e *endpoint) notes() string {
	if len(e.measured) == 0 {
		return e.remark
	}
	measured := strings.Join(slices.Compact(slices.Sorted(slices.Values(e.measured))), "; ")
	return e.remark + ". Measured: " + strings.ReplaceAll(measured, "`; no `", "`, `")
}
