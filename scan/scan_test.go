package scan

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// random returns letters and digits that depend only on the seed, so that no rule's heuristics can
// make a test fail by chance.
func random(seed any, length int) string {
	var text string
	for i := 0; len(text) < length; i++ {
		sum := sha256.Sum256(fmt.Append(nil, seed, "/", i))
		text += strings.NewReplacer("+", "", "/", "").Replace(base64.RawStdEncoding.EncodeToString(sum[:]))
	}
	return text[:length]
}

func githubToken(seed any) string { return "ghp_" + random(seed, 36) }

func b64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var defaults = sync.OnceValue(func() *Scanner { return must(New(Options{})) })

func writeFiles(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// scanFiles scans a repository that has the files.
func scanFiles(t *testing.T, s *Scanner, files map[string]string) *Result {
	t.Helper()
	dir := writeFiles(t, t.TempDir(), files)
	return must(s.Files(t.Context(), dir, dir))
}

// expect compares the findings, as "path:line rule", and the paths of the gaps, as "gap path".
func expect(t *testing.T, r *Result, want ...string) {
	t.Helper()
	var got []string
	for _, f := range r.Findings {
		got = append(got, fmt.Sprintf("%s:%d %s", f.Path, f.Line, f.Rule))
	}
	for _, g := range r.Gaps {
		got = append(got, "gap "+g.Path)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("-want +got:\n%s\ngaps: %v", diff, r.Gaps)
	}
}

func TestEncodingsAndLineEnds(t *testing.T) {
	t.Parallel()
	password, token := "Grü€e-"+random(1, 8), githubToken(1)
	for name, e := range map[string]encoding.Encoding{
		"UTF-8": unicode.UTF8, "UTF-8 with mark": unicode.UTF8BOM, "Windows-1252": charmap.Windows1252,
		"UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), "UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
		"unmarked UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), "unmarked UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"UTF-32": utf32.UTF32(utf32.LittleEndian, utf32.UseBOM),
	} {
		for _, end := range []string{"\n", "\r\n", "\r"} {
			t.Run(fmt.Sprintf("%s %q", name, end), func(t *testing.T) {
				r := scanFiles(t, defaults(), map[string]string{".env": must(e.NewEncoder().String("PASSWORD=" + password + end + end + "é " + token + end))})
				expect(t, r, ".env:1 env-file", ".env:3 github-pat")
				if got := string(r.Findings[0].Value.Expose()); got != password || r.Findings[1].Column != 3 {
					t.Fatalf("value %q, column %d", got, r.Findings[1].Column)
				}
			})
		}
	}
}

func TestEncodedSecrets(t *testing.T) {
	t.Parallel()
	token := githubToken(1)
	for name, text := range map[string]string{
		"base64": b64("x " + token), "hex": hex.EncodeToString([]byte(token)), "twice": b64(b64("x " + token)),
		"percent": strings.Replace(token, "_", "%5F", 1), "unicode": strings.Replace(token, "g", `\u0067`, 1),
		"base64 in a URL": "?q=" + url.QueryEscape(b64(">>>???"+token+"??>>")),
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{"a.txt": b64("some harmless text\nof two lines") + "\n" + text + "\n"}
			r := scanFiles(t, defaults(), files)
			if expect(t, r, "a.txt:2 github-pat"); string(r.Findings[0].Value.Expose()) != token {
				t.Fatal("wrong value")
			}
			expect(t, scanFiles(t, must(New(Options{DecodeDepth: -1})), files))
		})
	}
}

// A secret at any distance from the end of a chunk is found once, on its line.
func TestChunkBoundaries(t *testing.T) {
	t.Parallel()
	for name, filler := range map[string]string{"lines": strings.Repeat(".", 62) + "\r\n", "one line": strings.Repeat("é", 32)} {
		t.Run(name, func(t *testing.T) {
			text := strings.Repeat(filler, (chunkSize-2*overlap)/len(filler))
			var want []position
			at := position{1, 1}.after(normalize([]byte(text)))
			for i := 0; len(text) < chunkSize+overlap; i++ {
				piece := githubToken(i) + "." + strings.Repeat(filler, 20+i%7)
				want, at, text = append(want, at), at.after(normalize([]byte(piece))), text+piece
			}
			var got []position
			for _, f := range must(defaults().Reader(t.Context(), "log.txt", strings.NewReader(text))).Findings {
				got = append(got, position{f.Line, f.Column})
			}
			if !slices.Equal(got, want) {
				t.Fatalf("got %v\nwant %v", got, want)
			}
		})
	}
}

func TestKnownValues(t *testing.T) {
	t.Parallel()
	value := "correct horse/" + random(1, 6)
	s := must(New(Options{Known: []Known{{"secret/app#password", []byte(value)}, {"short", []byte("text")}}}))
	r := scanFiles(t, s, map[string]string{
		"a.txt": strings.Join([]string{value, url.QueryEscape(value), b64("\x00" + value + "\x00"), b64("\x00\x00" + value), strings.ToUpper(value), "text"}, "\n"),
		"b.env": "DB_PASSWORD=" + value,
	})
	expect(t, r, "a.txt:1 known-value", "a.txt:2 known-value", "a.txt:3 known-value", "a.txt:4 known-value", "b.env:1 known-value")
	if f := r.Findings[4]; f.Known != "secret/app#password" || f.Class != "db-credential" || f.Fingerprint != "" || len(r.Warnings) != 1 {
		t.Fatalf("%+v %v", f, r.Warnings)
	}
}

func TestIgnoreEntries(t *testing.T) {
	t.Parallel()
	old, added := random(1, 20), random(2, 20)
	first := scanFiles(t, defaults(), map[string]string{"a b.env": "API_KEY=" + old})
	files := map[string]string{"a b.env": "API_KEY=" + added + "\nAPI_KEY=" + old, "other.env": "API_KEY=" + old}
	for name, c := range map[string]struct {
		add  func(*Ignore, string) error
		text string
	}{
		"own entry":         {(*Ignore).AddFile, "\ufeff# comment\r\n" + first.Findings[0].IgnoreEntry() + "\r\n"},
		"gitleaks entry":    {(*Ignore).AddFile, "./a b.env:generic-api-key:2 # reviewed"},
		"own baseline":      {(*Ignore).AddBaseline, string(must(json.Marshal(first)))},
		"gitleaks baseline": {(*Ignore).AddBaseline, `[{"RuleID":"generic-api-key","File":"a b.env","StartLine":1,"Secret":"` + old + `"}]`},
		"redacted baseline": {(*Ignore).AddBaseline, `[{"RuleID":"generic-api-key","Secret":"REDACTED","Fingerprint":"a b.env:generic-api-key:2"}]`},
	} {
		t.Run(name, func(t *testing.T) {
			ignore, dir := new(Ignore), writeFiles(t, t.TempDir(), map[string]string{"good": c.text, "bad": "testdata/" + old})
			if err := c.add(ignore, filepath.Join(dir, "bad")); err == nil || strings.Contains(err.Error(), old) {
				t.Fatalf("an invalid file: %v", err)
			}
			if err := c.add(ignore, filepath.Join(dir, "good")); err != nil {
				t.Fatal(err)
			}
			r := scanFiles(t, must(New(Options{Ignore: ignore})), files)
			if expect(t, r, "a b.env:1 env-file", "other.env:1 env-file"); r.Ignored != 1 {
				t.Fatalf("ignored %d", r.Ignored)
			}
		})
	}
}

func TestConfiguration(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{
		"base.toml": `
			[extend]
			useDefault = true
			disabledRules = ["npm-access-token", "netrc"]
			[[rules]]
			id = "ticket"
			regex = '(t)icket-(\w+)'
			secretGroup = 2
			entropy = 2
			path = '\.txt$'
			[[rules.allowlists]]
			condition = "AND"
			paths = ['^docs/']
			regexTarget = "line"
			regexes = ['^#']`,
		"top.toml": `
			[extend]
			path = "base.toml"
			[[rules]]
			id = "ticket"
			[rules.allowlist]
			stopwords = ["DEMO"]
			[[rules]]
			id = "account"
			regex = 'account \d+'
			skipReport = true
			[[rules]]
			id = "pin"
			regex = 'pin \d+'
			keywords = ["BANK"]
			required = [{id = "account", withinLines = 1}]
			[[allowlists]]
			targetRules = ["env-file"]
			paths = ['^dev/']
			[[allowlists]]
			paths = ['^generated$']`,
	})
	token, setting := githubToken(1), "PASSWORD="+random(1, 9)
	r := scanFiles(t, must(New(Options{Config: must(LoadConfig(filepath.Join(dir, "top.toml")))})), map[string]string{
		"a.txt":           "ticket-qwerty\nticket-aaab\nticket-xdemoy\n# ticket-asdfgh\nticket-zxcvbn gitleaks:allow\nnpm_" + random(1, 36),
		"a.md":            "ticket-qwerty\nbank account 1\npin 2\n\npin 3\n" + token + " # infisical-scan:ignore",
		"b.md":            "account 1 pin 2",
		"docs/a.txt":      "# ticket-qwerty\nticket-qwerty",
		"dev/.env":        setting + "\n" + token,
		"generated/.env":  token,
		"node_modules/.a": token,
		".netrc":          "machine a password " + random(1, 9),
	})
	expect(t, r, "a.md:3 pin", "a.txt:1 ticket", "a.txt:4 ticket", "dev/.env:2 github-pat", "docs/a.txt:2 ticket")
	if string(r.Findings[1].Value.Expose()) != "qwerty" || r.Skipped["allowlist"] != 2 {
		t.Fatalf("%v", r)
	}
}

// A configuration without [extend] turned off the default rules.
func TestConfigurationKeepsTheDefaultRules(t *testing.T) {
	t.Parallel()
	const allowlist, rule = "[allowlist]\npaths = ['^docs/']\n", "[[rules]]\nid = 'ticket'\nregex = 'ticket-1'\n"
	for text, want := range map[string][]string{
		"":                                      {"a:1 github-pat"},
		allowlist:                               {"a:1 github-pat"},
		rule:                                    {"a:1 github-pat", "a:2 ticket"},
		"[extend]\npath = 'base.toml'":          {"a:1 github-pat", "a:2 ticket"},
		"[extend]\nuseDefault = false\n" + rule: {"a:2 ticket"},
		"[extend]\nuseDefault = false\npath = 'base.toml'": {"a:2 ticket"},
	} {
		dir := writeFiles(t, t.TempDir(), map[string]string{"top.toml": text, "base.toml": rule})
		s := must(New(Options{Config: must(LoadConfig(filepath.Join(dir, "top.toml")))}))
		expect(t, scanFiles(t, s, map[string]string{"a": githubToken(1) + "\nticket-1"}), want...)
	}
}

// A scan of such a directory read nothing, and was complete.
func TestNamedDirectoryInTheDefaultAllowlistIsAGap(t *testing.T) {
	t.Parallel()
	root := writeFiles(t, t.TempDir(), map[string]string{"node_modules/a": githubToken(1)})
	dir := filepath.Join(root, "node_modules")
	expect(t, must(defaults().Files(t.Context(), root, dir)), "gap node_modules")
	expect(t, must(must(New(Options{Exclude: []string{"node_modules"}})).Files(t.Context(), root, dir)))
}

func TestInvalidConfiguration(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"[[rules]]\nid = 'a'\nregexp = 'a'":                            `line 3: unknown key "rules.regexp"`,
		"[extend]\nuseDefault = 'yes'":                                 "line 2: the value has the wrong type",
		"[allowlist]\nfiles = ['a']":                                   `unknown key "allowlist.files"`,
		"title = 'a'\n[[rules]\n":                                      "line 2",
		"[[rules]]\nid = 'a'\nregex = '(?=a)'":                         `rule "a": error parsing regexp`,
		"[[rules]]\nid = 'a'":                                          "needs a regex or a path",
		"[[rules]]\nregex = 'a'":                                       "rule 1 has no id",
		"[[rules]]\nid = 'a'\nregex = 'a'\nsecretGroup = 1":            "secretGroup is 1",
		"[[rules]]\nid = 'a'\nregex = 'a'\nrequired = [{id = 'b'}]":    `requires the rule "b"`,
		"[[allowlists]]\ncondition = 'XOR'\npaths = ['a']":             `"AND" or "OR"`,
		"[[allowlists]]\nregexTarget = 'file'\nregexes = ['a']":        "regexTarget must be",
		"[extend]\npath = 'rules.toml'":                                "cycle",
		"[extend]\npath = 'missing.toml'":                              "no such file",
		"[extend]\nurl = 'https://example.com/rules.toml'":             "extend.url is not supported",
		"[[rules]]\nid = 'a'\npath = 'a'\n[[rules]]\nid='a'\npath='b'": "two rules have the id",
	} {
		config, err := LoadConfig(filepath.Join(writeFiles(t, t.TempDir(), map[string]string{"rules.toml": text}), "rules.toml"))
		if err == nil {
			_, err = New(Options{Config: config})
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestExcludes(t *testing.T) {
	t.Parallel()
	scope := Scope{Excluded: []string{"*.log", "/var/cache/", "./docs/*.md", "/mnt/a[1]"}}
	for path, want := range map[string]bool{
		"a/b.log": true, "a.tar!b.log": true, "a.log/b": true, "/var/cache/a": true, "docs/a.md": true, "/mnt/a[1]/b": true,
		"a.logs": false, "/var/cached": false, "x/docs/a.md": false,
	} {
		if scope.Excludes(path) != want {
			t.Errorf("%s: want %v", path, want)
		}
	}
}

func TestExcludingHiddenFilesKeepsTheRoot(t *testing.T) {
	t.Parallel()
	expect(t, scanFiles(t, must(New(Options{Exclude: []string{".*"}})), map[string]string{"a": githubToken(1), ".b": githubToken(1)}), "a:1 github-pat")
}

func TestRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		must(must(New(Options{BytesPerSecond: 100_000})).Reader(t.Context(), "a.txt", bytes.NewReader(make([]byte, 400_000+readSize))))
		if elapsed := time.Since(start).Round(100 * time.Millisecond); elapsed != 4*time.Second {
			t.Fatalf("took %v", elapsed)
		}
	})
}

func TestCanceledScanHasNoResult(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if r, err := defaults().Files(ctx, "", t.TempDir()); r != nil || !errors.Is(err, context.Canceled) {
		t.Fatal(r, err)
	}
}

func FuzzReader(f *testing.F) {
	f.Add("a.env", []byte("PASSWORD="+b64("postgres://a:"+random(1, 9)+"@b/c")+"\r\n%41\\u0041"))
	f.Add("a.tar.gz", []byte(gzipOf(tarOf("a.zip", zipOf(".env", githubToken(1))))))
	f.Add("a.txt", []byte("\xff\xfea\x00"))
	f.Fuzz(func(t *testing.T, name string, content []byte) {
		for _, f := range must(defaults().Reader(t.Context(), name, bytes.NewReader(content))).Findings {
			if f.Rule == "" || f.Class == "" {
				t.Fatalf("%+v", f)
			}
		}
	})
}

func FuzzInputs(f *testing.F) {
	f.Add(strings.Repeat("ab", fingerprintSize) + " rule path\npath:rule:1")
	f.Add(`[{"RuleID":"a","Config":"b","Layers":["c"]}]`)
	f.Add(`{"findings":[{"rule":"a"}],"layers":[{"digest":"a:b"}]}`)
	f.Add("c\x00::100644 100644 100644 a b c MM\x00path\x00")
	f.Fuzz(func(_ *testing.T, text string) {
		_, _ = parseIgnore(text)
		_, _ = parseBaseline([]byte(text))
		_, _, _ = parseImageJSON([]byte(text))
		_ = parseRawDiff(strings.NewReader(text), func(version, string) {})
	})
}
