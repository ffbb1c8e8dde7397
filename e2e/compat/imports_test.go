//go:build accept && linux

package compat

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/envimport"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// twoReadings matches a line that a shell splits and a dotenv library does not. 0.5.0 and 0.6.0
// chose differently.
var twoReadings = regexp.MustCompile(`(?m)^export \w+=.* \w+=`)

// A file that a release imported gives the same values. Only a line with two readings may differ,
// and then the import warns or fails.
func TestImportsOfTheReleases(t *testing.T) {
	t.Parallel()
	files, from := randomFiles(rand.New(rand.NewPCG(testsize.Seed(t), 0)), testsize.Rounds(200_000, 5000)), since(harness.Release05)
	if testsize.Short() {
		from = built()
	}
	each(t, from, func(t *testing.T, r release) {
		released := exec.CommandContext(t.Context(), harness.Program(t, r.commit, r.file("imports.go")))
		released.Stdin = strings.NewReader(encode(t, files))
		var all []map[string]string
		out, err := released.Output()
		if err != nil || json.Unmarshal(out, &all) != nil {
			t.Fatalf("%v: %.200s", err, out)
		}
		compared := 0
		for i, was := range all {
			if was == nil {
				continue
			}
			compared++
			is, warnings, err := envimport.Import([]byte(files[i]), false)
			saysSo := strings.Contains(fmt.Sprint(warnings, err), "a shell")
			mayDiffer := twoReadings.MatchString(files[i]) && (saysSo || err != nil && r.format == 5)
			if !maps.Equal(was, is) && !mayDiffer {
				t.Fatalf("%q gave %q, and gives %q, %q, %v", files[i], was, is, warnings, err)
			}
		}
		if compared < len(files)/10 {
			t.Errorf("the release imports only %d of %d files", compared, len(files))
		}
	})
}

func randomFiles(r *rand.Rand, count int) (files []string) {
	pieces := []string{
		"a", "8080", "010", "no", " ", "=", "X=y", " B=b", " user=app", ";", ",", ": ", " #", "#", "$", "$V0", "${V0}", "$$", "'", `"`, `\n`, "- ", "é", "\u00a0",
		"postgres://u:p@db/a?b=c", "YWJj==", "\n  more",
	}
	forms := []string{"%s=%s", "export %s=%s", "%s='%s'", `export %s="%s"`, "%s: %s", "%s: '%s'", "%s: |\n  %s", "%q: %q"}
	for range count {
		form, lines := forms[r.IntN(len(forms))], []string(nil)
		for i := range 1 + r.IntN(3) {
			var value string
			for range r.IntN(4) {
				value += pieces[r.IntN(len(pieces))]
			}
			lines = append(lines, fmt.Sprintf(form, fmt.Sprint("V", i), value))
		}
		if form == "%q: %q" && r.IntN(2) == 0 {
			lines = []string{"{" + strings.Join(lines, ", ") + "}"}
		}
		files = append(files, strings.Join(lines, []string{"\n", "\r\n", "\n\n# note\n"}[r.IntN(3)]))
	}
	return files
}
