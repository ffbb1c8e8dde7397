package codec

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgpassfile"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/magiconair/properties"
	"github.com/subosito/gotenv"
	"go.yaml.in/yaml/v2"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// An independent reader returns the n values of a file, whose keys are k0, k1 and so on.
type independent func(t *testing.T, text string, n int) []string

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output runs a program in a directory that has the text as the file f.
func output(t *testing.T, text string, argv ...string) string {
	t.Helper()
	testsize.Heavy(t)
	if _, err := exec.LookPath(argv[0]); err != nil {
		t.Skipf("%s is not installed", argv[0])
	}
	var problems strings.Builder
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr = t.TempDir(), &problems
	check(t, os.WriteFile(filepath.Join(cmd.Dir, "f"), []byte(text), 0o600))
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, &problems)
	}
	return string(out)
}

func program(argv ...string) independent {
	return func(t *testing.T, text string, _ int) []string {
		return strings.Split(strings.TrimSuffix(output(t, text, argv...), "\x00"), "\x00")
	}
}

func python(modules, values string) independent {
	return program("python3", "-SXutf8", "-c", "import "+modules+"\nfor v in "+values+": print(v, end='\\0')")
}

func library(load func(text string) (map[string]string, error)) independent {
	return func(t *testing.T, text string, n int) (values []string) {
		m, err := load(text)
		check(t, err)
		for i := range n {
			values = append(values, m[fmt.Sprint("k", i)])
		}
		return values
	}
}

func (read independent) then(inner func(string) string) independent {
	return func(t *testing.T, text string, n int) []string {
		values := read(t, text, n)
		for i, v := range values {
			values[i] = inner(v)
		}
		return values
	}
}

func byPgx(dsn string) string {
	c, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return err.Error()
	}
	return c.Password
}

func byCompose(v string) string {
	return os.Expand(v, func(name string) string { return map[string]string{"$": "$"}[name] })
}

func byMariaDB(t *testing.T, text string, _ int) []string {
	return strings.Split("\n"+strings.TrimSuffix(output(t, text, "my_print_defaults", "--defaults-file=./f", "client"), "\n"), "\n--k=")[1:]
}

func byPassfile(t *testing.T, text string, _ int) (values []string) {
	f, err := pgpassfile.ParsePassfile(strings.NewReader(text))
	check(t, err)
	for _, e := range f.Entries {
		values = append(values, e.Password)
	}
	return values
}

var (
	byBash   = program("bash", "-ec", `PATH=; . ./f; i=0; while n=k$((i++)); [ "${!n+x}" ]; do printf '%s\0' "${!n}"; done`)
	byJSON   = python("json", "json.load(open('f'))[:-1]")
	byXML    = python("xml.etree.ElementTree as x", "[e.get('v', e.text) for e in x.parse('f').getroot()]")
	byGotenv = library(func(text string) (map[string]string, error) { return gotenv.Unmarshal(text) })
	byYAML   = library(func(text string) (map[string]string, error) {
		var typed map[string]any
		err := yaml.Unmarshal([]byte(text), &typed)
		m := map[string]string{}
		for k, v := range typed {
			m[k] = fmt.Sprint(v)
		}
		return m, err
	})
	byProperties = library(func(text string) (map[string]string, error) {
		p, err := (&properties.Loader{Encoding: properties.ISO_8859_1, DisableExpansion: true}).LoadBytes([]byte(text))
		if err != nil {
			return nil, err
		}
		return p.Map(), nil
	})
)

// comparison is a file with many lines, in which KEY and VALUE are replaced.
type comparison struct {
	path, head, line, foot, quotings string
	read                             independent
	// unsupported has the characters for which the independent reader is wrong.
	unsupported string
}

func TestIndependentReadersAgree(t *testing.T) {
	t.Parallel()
	for _, c := range []comparison{
		{"a.sh", "", "export KEY=VALUE # c\n", "", "shell-plain shell-single shell-double sysconfig-plain sysconfig-single", byBash, ""},
		{"bash.env", "", "KEY=VALUE\n", "", "env-plain env-single env-double env-escaped", byBash, ""},
		{"library.env", "", "KEY=VALUE\n", "", "env-plain env-bare env-single env-double env-lines", byGotenv, "\n\\"},
		{"a.yml", "", "KEY: VALUE\n", "", "yaml-plain yaml-number yaml-single yaml-double yaml-block-2 yaml-strip-4-crlf", byYAML, ""},
		{"flow.yml", "{", "KEY: VALUE, ", "}", "yaml-flow", byYAML, ""},
		{"compose.yml", "", "KEY: VALUE\n", "", "compose-plain compose-single compose-double", byYAML.then(byCompose), ""},
		{"a.json", "[", "VALUE,", "0]", "json json-ascii json-slash json-html", byJSON, ""},
		{"a.toml", "", "KEY = VALUE\n", "", "toml-single toml-double", python("tomllib", "tomllib.load(open('f','rb')).values()"), "ex"}, // escapes of TOML 1.1
		{"python.ini", "[s]\n", "KEY = VALUE\n", "", "ini-plain ini-bare ini-percent", python("configparser as c; p=c.RawConfigParser(); p.read('f')", "p['s'].values()"), `"'`},
		{"php.ini", "", "KEY = VALUE\n", "", "ini-single ini-double", program("php", "-nr", `foreach (parse_ini_file('f') as $v) echo $v, "\0";`), ""},
		{"a.properties", "", "KEY=VALUE\n", "", "properties properties-stored", byProperties, "😀\r"}, // unlike Java, it does not continue a line after CRLF
		{"text.xml", "<a>", "<b>VALUE</b>", "</a>", "xml-text xml-text-least xml-text-all xml-cdata", byXML, ""},
		{"attribute.xml", "<a>", "<b v=VALUE/>", "</a>", "xml-double xml-double-least xml-double-all xml-single xml-single-least xml-single-all", byXML, ""},
		{"wp-config.php", "<?php\n", "define('KEY', VALUE);\n", "", "php-single php-single-least php-double", program("php", "-nr", `require './f'; foreach (get_defined_constants(true)['user'] as $v) echo $v, "\0";`), ""},
		{".pgpass", "", "h:1:d:KEY:VALUE\n", "", "pgpass", byPassfile, ""},
		{".my.cnf", "[client]\n", "k = VALUE # c\n", "", "mycnf-plain mycnf-single mycnf-double", byMariaDB, ""},
		{".netrc", "", "machine KEY login u password VALUE\n", "", "netrc-plain netrc-double", python("netrc", "[h[2] for h in netrc.netrc('f').hosts.values()]"), ""},
		{"url.json", "[", `"postgres://u:VALUE@h/d?sslmode=disable",`, "0]", "url-password+json url-password-lower+json url-password-marks+json url-password-base64+json url-password-least+json", byJSON.then(byPgx), ""},
		{"query.xml", "<a>", "<b>postgres://h/d?password=VALUE&amp;sslmode=disable</b>", "</a>", "url-password+xml-text url-query-least+xml-text", byXML.then(byPgx), ""},
		{"libpq.yml", "", "KEY: 'host=h password=VALUE sslmode=disable'\n", "", "libpq-plain+yaml-single libpq-single+yaml-single", byYAML.then(byPgx), ""},
	} {
		t.Run(c.path, c.run)
	}
}

func TestJavaAgrees(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "needs a JDK")
	source := filepath.Join(t.TempDir(), "Read.java")
	check(t, os.WriteFile(source, []byte(`class Read { public static void main(String[] a) throws Exception {
		var p = new java.util.Properties();
		p.load(new java.io.FileInputStream("f"));
		for (int i = 0; i < p.size(); i++) System.out.write((p.get("k" + i) + "\0").getBytes("UTF-8"));
	}}`), 0o600))
	comparison{"a.properties", "", "KEY VALUE\n", "", "properties properties-stored", program("java", source), ""}.run(t)
}

var pieces = append(strings.Split("abnstxeZ019 !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~\t\n\rà😀\u00a0\u2028\x01\\\\", ""),
	"null", "no", "$$", "%41", "&amp;", "&#65;", `\u00e9`, "]]>", ": ", " #", "0x")

func (c comparison) value(r *rand.Rand) string {
	var b strings.Builder
	for n := 1 + r.IntN(6); n > 0; {
		if p := pieces[r.IntN(len(pieces))]; !strings.ContainsAny(p, c.unsupported) {
			b.WriteString(p)
			n--
		}
	}
	return b.String()
}

// run compares what Encode writes, and also random text that Decode takes for an exact value.
func (c comparison) run(t *testing.T) {
	r := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	var lines, want []string
	add := func(text string) (string, bool) {
		before, after, _ := strings.Cut(strings.Replace(c.line, "KEY", fmt.Sprint("k", len(want)), 1), "VALUE")
		f, _ := Decode(c.path, []byte(c.head+before+text+after+c.foot))
		start := len(c.head + before)
		i := slices.IndexFunc(f.Fields, func(f Field) bool { return f.Exact && f.Start == start && f.End == start+len(text) })
		if i < 0 {
			return "", false
		}
		lines, want = append(lines, before+text+after), append(want, f.Fields[i].Value)
		return f.Fields[i].Value, true
	}
	for quoting := range strings.FieldsSeq(c.quotings) {
		s, _ := styleOf(quoting)
		for _, generated := range generatedPasswords {
			if Rejects(quoting, generated) && !strings.Contains(quoting, "block") {
				t.Errorf("%s rejects %s", quoting, generated)
			}
		}
		rounds, encoded := testsize.Rounds(3000, 150), 0
		for range rounds {
			value := c.value(r)
			if text, err := Encode(quoting, value); err == nil {
				encoded++
				if got, ok := add(text); !ok || got != value {
					t.Fatalf("%s writes %q as %q, which decodes to %q, %t", quoting, value, text, got, ok)
				}
			}
			if !strings.HasSuffix(c.path, ".env") { // package dotenv accepts more than any one reader
				add(s.open + value + s.close)
			}
		}
		if encoded < rounds/20 {
			t.Errorf("%s holds only %d of %d values", quoting, encoded, rounds)
		}
	}
	got := c.read(t, c.head+strings.Join(lines, "")+c.foot, len(want))
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%q: the reader sees %q, and the codec %q", lines[i], got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("the reader sees %d of %d values", len(got), len(want))
	}
}
