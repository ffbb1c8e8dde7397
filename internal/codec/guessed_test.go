package codec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func quotingIn(t *testing.T, path, original string) string {
	t.Helper()
	data := []byte("k=" + original + "\n")
	f, err := Decode(path, data)
	check(t, err)
	last := f.Fields[len(f.Fields)-1:]
	check(t, Verify(path, data, last))
	return last[0].Quoting
}

// generatedPasswords have a hyphen in each position that the default rules allow.
var generatedPasswords = []string{"-aB3", "aB3-", "---aB3", "0xaB-3", "1e-3Z"}

var (
	byPHP    = program("php", "-nr", `foreach (parse_ini_file('f') as $v) echo $v, "\0";`)
	byPython = python("configparser as c; p=c.RawConfigParser(); p.read_string('[s]\\n'+open('f').read())", "p['s'].values()")
	// bySystemd calls the parser of EnvironmentFile=.
	bySystemd = python(`ctypes as c, glob, itertools
out = c.POINTER(c.c_char_p)()
library = glob.glob('/usr/lib/*/systemd/libsystemd-shared-*.so') + glob.glob('/usr/lib*/systemd/libsystemd-shared-*.so')
assert c.CDLL(library[0]).load_env_file(None, b'f', c.byref(out)) >= 0`, "[e.decode().split('=', 1)[1] for e in itertools.takewhile(bool, out)]")
)

func awkwardValues(t *testing.T) []string {
	values := append([]string{"dGVzdA==", "a$(echo b)c", "a`echo b`c", "a echo", "a:~", "none", "Yes", "a no", "E_ALL", "voilà", "a  b", "(a)"}, generatedPasswords...)
	for c := ' '; c <= '~'; c++ {
		values = append(values, string(c), "a"+string(c), string(c)+"z", "7"+string(c)+"29x")
	}
	r := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	for range testsize.Rounds(10_000, 200) {
		values = append(values, comparison{}.value(r))
	}
	return values
}

// A file does not name its reader. Each reader that understands the original must get the new
// value.
func TestGuessedReadersGetTheNewValue(t *testing.T) {
	t.Parallel()
	values := awkwardValues(t)
	for _, c := range []struct {
		reader, path, originals string
		read                    independent
	}{
		{"shell", "backup.conf", `old,"old",'old',old==,o%ld,o!ld`, byBash},
		{"shell", ".env", `old,"old",'old',"o\$ld"`, byBash},
		{"shell", "/etc/default/a", `old,"old",'old'`, byBash},
		{"systemd", "backup.conf", `old,"old",'old',old==,o%ld,o ld,o$ld`, bySystemd},
		{"systemd", ".env", `old,"old",'old',"o\$ld",o ld,'o\\ld'`, bySystemd},
		{"systemd", "/etc/default/a", `old,"old",'old'`, bySystemd},
		{"PHP", "config.ini", `old,"old",'old',"o$ld",o%ld,o ld,o$ld,o[l]d,o<ld`, byPHP},
		{"Python", "config.ini", `old,old==,o%ld,o ld,o(ld`, byPython},
	} {
		t.Run(c.reader+" "+c.path, func(t *testing.T) {
			if c.reader == "systemd" {
				output(t, "", "systemd-analyze", "--version")
			}
			quotings := []string{Raw(FormatOf(c.path, []byte("k=v")), "k=", "original$#", "salt")}
			for original := range strings.SplitSeq(c.originals, ",") {
				quotings = append(quotings, quotingIn(t, c.path, original))
			}
			if c.path == "/etc/default/a" { // templates of 0.4.0
				for _, released := range []string{"shell-plain", "shell-single"} {
					quoting := ReaderOf(nil).Narrow(released, []byte("k="), "old", false)
					if quotings = append(quotings, quoting); !IsNarrower(quoting, released) || Rejects(quoting, "a'b") || ReaderOf(nil).Narrow(released, []byte("k="), "o'ld", false) != released {
						t.Errorf("%s becomes %s", released, quoting)
					}
				}
			}
			var lines, want []string
			for _, quoting := range quotings {
				for _, v := range values {
					if text, err := Encode(quoting, v); err == nil {
						lines, want = append(lines, fmt.Sprintf("k%d=%s\n", len(want), text)), append(want, v)
					} else if slices.Contains(generatedPasswords, v) {
						t.Errorf("%s rejects %s", quoting, v)
					}
				}
			}
			got := c.read(t, strings.Join(lines, ""), len(want))
			for i := range want {
				if i >= len(got) || got[i] != want[i] {
					t.Fatalf("%q is read as %q", lines[i], got[i:min(i+1, len(got))])
				}
			}
		})
	}
}

// Every unquoted INI value was restricted for PHP, also if Python had read it for years.
func TestReleasedINITemplatesKeepTheirValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ before, quoting, current, accepted, rejected string }{
		{"[a]\nk = ", "ini-plain", "old", "a!b a== a~b", "7^29 !a ~a none"},
		{"[a]\nk=", "ini-plain", "old", "a!b a==", "7^29"},
		{"[a]\nk = ", "ini-percent", "o%ld", "a!b", "7^29 7|2"},
		{"[a]\nk = ", "ini-plain", "old==", "7^29 !a", ""},
		{"[a]\nk: ", "ini-plain", "old", "7^29 !a", ""},
		{"[a]\nd = %(here)s\nk = ", "ini-plain", "old", "7^29 !a", ""},
		{"[a]\nh = \"h\"\nk = ", "ini-plain", "old", "a-b", "7^29 a!b a=="},
	} {
		reader := ReaderOf([]byte(c.before))
		quoting := reader.Narrow(c.quoting, []byte(c.before), c.current, false)
		if quoting != c.quoting && !IsNarrower(quoting, c.quoting) || reader.Narrow(quoting, []byte(c.before), c.current, false) != quoting {
			t.Errorf("%+v: %s does not last", c, quoting)
		}
		for v := range strings.FieldsSeq(c.accepted + " " + c.rejected) {
			if _, err := Encode(quoting, v); (err != nil) != among(v, c.rejected) {
				t.Errorf("%+v: %s with %s: %v", c, quoting, v, err)
			}
		}
	}
}

func TestOddOriginalsAdmitNoCommand(t *testing.T) {
	t.Parallel()
	for path, originals := range map[string]string{"backup.conf": `old€ old$ o%ld$ ~old "old$" "mysql://u:` + `old$@h/d"`, ".env": "o{l}d"} {
		for original := range strings.FieldsSeq(originals) {
			quoting := quotingIn(t, path, original)
			for _, v := range []string{"$(pwd)", "`pwd`", "a pwd", "a;pwd", "a|pwd", "a&pwd"} {
				text, err := Encode(quoting, v)
				if strings.Contains(quoting, "+") {
					text = `"` + text + `"`
				}
				if err == nil && strings.Contains(output(t, "k="+text, "bash", "-c", `. ./f; echo "$k"`), "/") {
					t.Errorf("%s with %s: the shell executes %s", path, original, text)
				}
			}
		}
	}
}

func TestReleasedQuotingsKeepTheirValues(t *testing.T) {
	t.Parallel()
	for quoting, value := range map[string]string{"ini-plain": "a b!==", "ini-bare": "a$(b)", "ini-percent": "a%&", "ini-double": "a$(b)`", "env-bare": "a b;"} {
		text, err := Encode(quoting, value)
		if restricted := ReaderOf(nil).Narrow(quoting, []byte("k="), value, false) != quoting; err != nil || strings.Trim(text, `"`) != value || restricted {
			t.Errorf("%s: %q, %v; restricted: %t", quoting, text, err, restricted)
		}
	}
}
