package testguide

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestScriptsCompareOutput(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash (Debian package bash)")
	}
	for page, passes := range map[string]bool{
		"```console\n$ x=1\n$ echo \"it's  $x\" \\\n  and 2\nit's ... 2\n```": true,
		"```console\n$ echo one; echo two\ntwo\none\n```":                     false,
		"```console\n$ echo abc\na*c\n```":                                    false,
		"```console\n$ echo denied >&2; false\ndenied\n```":                   true,
		"```console\n$ false\n...\n```":                                       false,
		"```sh\nfalse\n```":                                                   false,
		"<!-- not run: needs a server -->\n```sh\nfalse\n```":                 true,
		"```console\n$ echo $((++n))\n2\n```":                                 false,
		"<!-- eventually -->\n```console\n$ echo $((++n))\n2\n```":            true,
	} {
		out, err := exec.Command("bash", "-ec", strings.Join(Scripts(page), "")).CombinedOutput()
		if (err == nil) != passes {
			t.Errorf("%s\nresult: %v, %s", page, err, out)
		}
	}
}
