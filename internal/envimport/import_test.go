package envimport

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestImportOfOtherToolsExports(t *testing.T) {
	t.Parallel()
	want := map[string]string{"A": "a$b `c` \"d\"\ne", "B": ""}
	const a = "\"a$b `c` \\\"d\\\"\\ne\""
	for name, text := range map[string]string{
		"Doppler download": `{"A":` + a + `,"B":""}`,
		"Doppler list":     `{"A":{"computed":` + a + `,"raw":"${X}","computedValueType":{"type":"string"},"note":""},"B":{"computed":""}}`,
		"Doppler .env":     "A=" + a + "\nB=\"\"\nDOPPLER_CONFIG=\"dev\"\nDOPPLER_ENVIRONMENT=\"dev\"\nDOPPLER_PROJECT=\"shop\"",
		"Infisical JSON":   `[{"key":"A","value":` + a + `,"type":"shared","tags":null},{"key":"B","value":"mine","type":"personal"},{"key":"B","value":""}]`,
		"Infisical .env":   "A='" + want["A"] + "'\nB=''\n",
	} {
		got, warnings, err := Import([]byte(text), Options{AllowIncomplete: true})
		maps.DeleteFunc(got, func(name, _ string) bool { return strings.HasPrefix(name, "DOPPLER_") })
		if err != nil || !maps.Equal(got, want) || strings.Count(fmt.Sprint(warnings), "personal") != strings.Count(text, "personal") {
			t.Errorf("%s: got %q, %q, %v", name, got, warnings, err)
		}
	}
}

// A skipped value caused only a warning, so "import .env && rm .env" lost it.
func TestASkippedValueRejectsTheFile(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"A=a\nNODE_OPTIONS=hunter2", `{"A": "a", "ld_preload": "hunter2"}`, "- A=a\n- PATH=hunter2",
		`[{"key":"A","value":"a"},{"key":"B","value":"hunter2","type":"personal"}]`,
	} {
		checkImports(t, nil, map[string]string{text: "--allow-incomplete"})
		got, warnings, err := Import([]byte(text), Options{AllowIncomplete: true})
		if err != nil || !maps.Equal(got, variables{"A": "a"}) || len(warnings) != 1 {
			t.Errorf("%q is read as %q, %q: %v", text, got, warnings, err)
		}
	}
}

func TestInvalidLinesAndSkippedValuesAreReportedTogether(t *testing.T) {
	t.Parallel()
	_, _, err := Import([]byte("PRICE=$5\nNODE_OPTIONS=hunter2\n"), Options{})
	if text := fmt.Sprint(err); !strings.Contains(text, "line 1") || !strings.Contains(text, "NODE_OPTIONS, which") || strings.Contains(text, "hunter2") {
		t.Error(text)
	}
}

func TestImportNamesTheCause(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"A":{"computed":null}}`:                           "restricted",
		`[{"key":"A","value":"<hidden-by-infisical>"}]`:     "hides",
		`[{"key":"A","value":"1"},{"key":"A","value":"2"}]`: "twice",
		`[{"key":"A","value":"1","value":"2"}]`:             "expected",
		"A='<hidden-by-infisical>'":                         "hides",
		`[{"key":"A"}]`:                                     "expected",
		"[section]\nA=1":                                    "expected",
		"Key,Value\r\nA,1":                                  "CSV",
		`[{"key":"A"},]`:                                    "at byte 14",
		"A: [1]":                                            "YAML",
		"A='it's'":                                          "JSON",
		"DOPPLER_CONFIG=\"dev\"\nA=\"$B\"":                  "--expand",
		`{"A":"ENC[AES256_GCM,data:AA==]","sops":{}}`:       "sops decrypt",
		"4:base64:500000:AA==-AA==-AA==":                    "--no-file",
		"\x00GITCRYPT\x00\xff":                              "git-crypt unlock",
	} {
		if _, _, err := Import([]byte(text), Options{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestImportWarnsOfEscapedLineBreaks(t *testing.T) {
	t.Parallel()
	const key = `-----BEGIN X-----\nabc`
	for text, want := range map[string]int{`A='` + key + `'`: 1, `A="` + key + `"`: 0, `A='{"key":"` + key + `"}'`: 0} {
		if _, warnings, err := Import([]byte(text), Options{}); err != nil || len(warnings) != want {
			t.Errorf("%s: got %q, %v", text, warnings, err)
		}
	}
}

func TestEncryptedValues(t *testing.T) {
	t.Parallel()
	noise := strings.Repeat("A", 60)
	for text, want := range map[string]bool{
		"A=ENC[AES256_GCM,data:AA==]": true, `A="encrypted:` + noise + `"`: true, "DOTENV_VAULT_CI=" + noise: true, "eyJpdiI6" + noise + "=": true,
		`{"A": "encrypted:` + noise + `"}`: true, "MODE=encrypted:yes": false, "DOTENV_PUBLIC_KEY=03\nA=decrypted": false,
	} {
		if _, _, err := Import([]byte(text), Options{}); (err != nil && strings.Contains(err.Error(), "is encrypted")) != want {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func FuzzImport(f *testing.F) {
	f.Add([]byte("A: |\n  a\n\"B\": b"))
	f.Add([]byte("export A=a B='b'"))
	f.Add([]byte("  environment:\n  - A=a\n  - 'B=$A'"))
	f.Add([]byte("environment:\n  A: a\n  B: ${A}"))
	f.Add([]byte(`[{"key":"A","value":"1"}]`))
	f.Add([]byte(`{"A":{"computed":"1"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, expand := range []bool{false, true} {
			if values, _, err := Import(text, Options{Expand: expand}); err == nil && len(values) == 0 {
				t.Error("an import without variables succeeded")
			}
		}
	})
}
