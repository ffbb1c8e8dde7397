package codec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

var releasedINI = []string{"ini-plain", "ini-bare", "ini-percent"}

func TestReleasedINITemplatesWithANamedReader(t *testing.T) {
	t.Parallel()
	values := awkwardValues(t)
	for name, read := range map[string]independent{"php": byPHP, "python": byPython, "shell": byBash, "systemd": bySystemd} {
		t.Run(name, func(t *testing.T) {
			if name == "systemd" {
				output(t, "", "systemd-analyze", "--version")
			}
			mark := "# conclave:reader " + name + "\n"
			reader := ReaderOf([]byte(mark))
			var lines, want []string
			for _, released := range releasedINI {
				quoting := reader.Quoting(ReaderOf(nil).Narrow(released, []byte("k="), "old", false))
				quoting = reader.Narrow(quoting, []byte("k="), "old", false)
				for _, v := range values {
					if text, err := Encode(quoting, v); err == nil {
						lines, want = append(lines, fmt.Sprintf("k%d=%s\n", len(want), text)), append(want, v)
					} else if slices.Contains(generatedPasswords, v) || among(name, "python systemd") && !Rejects(released, v) || name == "shell" && v == "7^29x" {
						t.Errorf("%s rejects %q", quoting, v)
					}
				}
			}
			got := read(t, mark+strings.Join(lines, ""), len(want))
			for i := range want {
				if i >= len(got) || got[i] != want[i] {
					t.Fatalf("%q is read as %q", lines[i], got[i:min(i+1, len(got))])
				}
			}
			if got := quotingIn(t, "a.ini", "old\n"+mark); got != reader.Quoting("ini-plain") {
				t.Errorf("a new adoption gets %s", got)
			}
		})
	}
}

// Python reads every accepted value. PHP does too, or it reports an error and Conclave warns.
func TestReleasedINITemplatesWithAnUnknownReader(t *testing.T) {
	t.Parallel()
	var unknown Reader
	var lines, want []string
	var warned []bool
	for _, released := range releasedINI {
		quoting := unknown.Narrow(released, []byte("[s]\nk = "), "old", false)
		for _, v := range awkwardValues(t) {
			if text, err := Encode(quoting, v); err == nil {
				lines, want = append(lines, fmt.Sprintf("k%d = %s\n", len(want), text)), append(want, v)
				warned = append(warned, unknown.MayBreakPHP(quoting, v))
			} else if !strings.Contains(err.Error(), ReaderAdvice) {
				t.Errorf("%q: %v", v, err)
			}
		}
	}
	byLine := program("php", "-nr", `foreach (file('f') as $l) { $a = @parse_ini_string($l . "z = 1\n"); echo $a ? reset($a) : "syntax error", "\0"; }`)
	php, python := byLine(t, strings.Join(lines, ""), 0), byPython(t, strings.Join(lines, ""), 0)
	for i, v := range want {
		if python[i] != v || php[i] != v && (php[i] != "syntax error" || !warned[i]) {
			t.Errorf("%q: Python reads %q, and PHP %q; warned: %t", v, python[i], php[i], warned[i])
		}
	}
}

func TestOnlyOneClearLineNamesAReader(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		bom + "; conclave:reader PHP\r\n":                   "php",
		"k=v\n#conclave:reader\tshell":                      "shell",
		"k=v # conclave:reader python":                      "",
		"# conclave:reader pyton":                           "",
		"# conclave:reader python shell":                    "",
		"# conclave:reader python\n# conclave:reader shell": "",
	} {
		if r := ReaderOf([]byte(text)); r.name != want || r.Named("env-bare") {
			t.Errorf("%q names %q", text, r.name)
		}
	}
}
