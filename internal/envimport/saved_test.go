package envimport

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

// savedFile is a file as people have it. It gives its values, or an error with a text.
type savedFile struct {
	text   string
	expand bool
	// named are the values of --expand-value.
	named []string
	want  variables
	// says is part of a warning or of the error. If it is empty, there must be neither.
	says string
}

// checkSaved also tries each file as Windows saves it, and with a comment before it.
func checkSaved(t *testing.T, files []savedFile) {
	t.Helper()
	for _, f := range files {
		forms := []string{f.text, f.text + "\n\n", strings.ReplaceAll(f.text+"\n", "\n", "\r\n")}
		if f.text[0] != '{' && f.want != nil {
			forms = append(forms, "# from the wiki\n\n"+f.text)
		}
		for _, text := range forms {
			got, warnings, err := Import([]byte(text), Options{Expand: f.expand, ExpandValues: f.named})
			said := strings.Join(warnings, "\n")
			if err != nil {
				got, said = nil, err.Error()
			}
			isAsWanted := strings.Contains(said, f.says) && (said == "") == (f.says == "")
			if !maps.Equal(got, f.want) || !isAsWanted || strings.Contains(said, "hunter2") {
				t.Errorf("%q, expand %t:\ngot  %q, %q\nwant %q, %q", text, f.expand, got, said, f.want, f.says)
			}
		}
	}
}

// 0.6.0 cut such lines without a warning, or rejected them.
func TestALineWithTwoReadingsIsNeverCutSilently(t *testing.T) {
	t.Parallel()
	var files []savedFile
	for _, value := range []string{"Server=x;User Id=sa;Password=example", "host=db user=app", "1 to 5 or x=7", "-Xmx1g -Dfast x=1"} {
		files = append(files,
			savedFile{text: "export A=" + value, want: variables{"A": value}, says: "A has the whole rest of its line"},
			savedFile{text: "export A='" + value + "'", want: variables{"A": value}},
			savedFile{text: "A=" + value, want: variables{"A": value}})
	}
	// The first variable took the later ones as part of its value.
	for _, value := range []string{"hyper=info API_KEY=hunter2", "OU=People, DC=corp", "DSN=prod UID=app PWD=example"} {
		files = append(files,
			savedFile{text: "export A=" + value, says: "line 1: a shell and a dotenv library"},
			savedFile{text: "export A='" + value + "'", want: variables{"A": value}})
	}
	for _, value := range []string{"a", "postgres://db/a?sslmode=require", "YWJj==", "YWJjZA=", "-Dmode=fast"} {
		files = append(files, savedFile{text: "export A=" + value + " B=b", want: variables{"A": value, "B": "b"}, says: "A ends at the first space"})
	}
	checkSaved(t, files)
}

// YAML stored a reference without a warning, and both formats ignored --expand.
func TestReferencesInJSONAndYAML(t *testing.T) {
	t.Parallel()
	const staysText = "stays text in B"
	var files []savedFile
	for _, format := range []string{"A: a\nB: '%s'", `{"A": "a", "B": "%s"}`} {
		add := func(written string, expand bool, want, says string) {
			f := savedFile{text: fmt.Sprintf(format, written), says: says}
			if expand {
				f.named = []string{"B"}
			}
			if want != "" {
				f.want = variables{"A": "a", "B": want}
			}
			files = append(files, f)
		}
		for _, written := range []string{"$A", "$hunter2", "http://${A}/x", "${A:-b}", "pa$$word"} {
			add(written, false, written, staysText)
		}
		add("5$ or $5", false, "5$ or $5", "")
		add("$A", true, "a", "")
		add("http://${A}/$A", true, "http://a/a", "")
		add("$2b$10$hunter2", true, "$2b$10$hunter2", staysText)
		add("$hunter2", true, "", "no earlier line")
		add("x${hunter2}", true, "", "no earlier line")
		add("${A:-hunter2}", true, "", "only $NAME")
	}
	doubling := "V0: x\n"
	for i := range 100 {
		doubling += fmt.Sprintf("V%d: $V%d$V%[2]d\n", i+1, i)
	}
	checkSaved(t, append(files,
		savedFile{text: "A: pa$$word", named: []string{"A"}, want: variables{"A": "pa$$word"}, says: "stays text"},
		savedFile{text: "A='${B}'", want: variables{"A": "${B}"}, says: "stays text in A"},
		savedFile{text: doubling, expand: true, says: "exceed 1 MiB"}))
}

// --expand turned the password x9$USER!k into x9app!k if the file defined USER.
func TestOnlyNamedValuesAreExpanded(t *testing.T) {
	t.Parallel()
	var files []savedFile
	for _, format := range []string{`{"USER": "app", "PW": "%s", "URL": "db/${USER}"}`, "USER: app\nPW: '%s'\nURL: db/${USER}"} {
		for _, password := range []string{"hunter2$USER!k", "hunter2${USER}k", "$USER"} {
			text, want := fmt.Sprintf(format, password), variables{"USER": "app", "PW": password, "URL": "db/app"}
			files = append(files,
				savedFile{text: text, expand: true, says: `would change "PW", "URL"`},
				savedFile{text: text, named: []string{"URL"}, want: want, says: "stays text in PW"},
				savedFile{text: text, expand: true, named: []string{"URL"}, want: want, says: "stays text in PW"},
				savedFile{text: text, named: []string{"url"}, says: `no variable "url"`})
		}
	}
	checkSaved(t, append(files,
		savedFile{text: "PW: $2b$10$salt", expand: true, want: variables{"PW": "$2b$10$salt"}, says: "stays text"},
		savedFile{text: "A=a\nB=$A", expand: true, named: []string{"B"}, says: "is for JSON and YAML"}))
}

// $$ and references were stored as written, which is not what Compose gives the program.
func TestDollarSignsInCompose(t *testing.T) {
	t.Parallel()
	var files []savedFile
	for _, format := range []string{"environment:\n  A: a\n  B: '%s'", "- A=a\n- 'B=%s'"} {
		for written, want := range map[string]string{"pa$$word": "pa$word", "$$$$": "$$", "$${A}": "${A}", "$$2b$$10$$salt": "$2b$10$salt", "5$ or $5": "5$ or $5"} {
			text, values := fmt.Sprintf(format, written), variables{"A": "a", "B": want}
			files = append(files, savedFile{text: text, want: values}, savedFile{text: text, expand: true, want: values}, savedFile{text: text, named: []string{"B"}, want: values})
		}
		for _, written := range []string{"$A", "x$hunter2", "http://${A}/x", "${A:-hunter2}", "$$$A"} {
			files = append(files, savedFile{text: fmt.Sprintf(format, written), says: "Compose would replace in B"})
		}
		files = append(files,
			savedFile{text: fmt.Sprintf(format, "$$A/${A}"), named: []string{"B"}, want: variables{"A": "a", "B": "$A/a"}},
			savedFile{text: fmt.Sprintf(format, "${A}/$hunter2"), named: []string{"B"}, says: "Compose would replace in B"},
			savedFile{text: fmt.Sprintf(format, "hunter2$A"), expand: true, says: `would change "B"`})
	}
	checkSaved(t, files)
}

func TestEnvironmentOfAComposeFile(t *testing.T) {
	t.Parallel()
	want := variables{"A": "010", "URL": "http://db:5432/a?b=c#d", "TEXT": "x: y", "EMPTY": "", "LONG": "one two"}
	var files []savedFile
	for _, block := range []string{
		"A: 010 # note\nURL: http://db:5432/a?b=c#d\n\n# more\nTEXT: 'x: y'\nEMPTY: \"\"\nLONG: >-\n  one\n  two",
		"- A=010 # note: a\n- URL=http://db:5432/a?b=c#d\n\n# more\n- \"TEXT=x: y\"\n- EMPTY=\n- >-\n  LONG=one\n  two",
	} {
		indented := func(n int) string {
			return strings.Repeat(" ", n) + strings.ReplaceAll(block, "\n", "\n"+strings.Repeat(" ", n))
		}
		for _, text := range []string{block, indented(6), "environment:\n" + indented(2), "environment:\n" + indented(6), "    environment: # all\n" + indented(6)} {
			files = append(files, savedFile{text: text, want: want})
		}
	}
	checkSaved(t, append(files, []savedFile{
		{text: "    environment:\n    - A=a", want: variables{"A": "a"}},
		{text: "environment: production", want: variables{"environment": "production"}},
		{text: `- A="a"`, want: variables{"A": `"a"`}, says: "part of its value"},
		{text: "- A=a\n      - B=hunter2", says: "line 2: the YAML indentation"},
		{text: "A: a\n      B: hunter2", says: "indent all variables alike"},
		{text: "environment:\n\tA: hunter2", says: "with spaces"},
		{text: "environment:\nA: hunter2", says: "not indented below"},
		{text: "environment:\n  - A=a\nports:\n  - 80:80", says: "only one environment: block"},
		{text: "version: '3'\nservices:\n  web:\n    environment:\n      A: hunter2", says: "whole Compose file"},
		{text: "- A=a\n- FROM_THE_SHELL", says: "line 2: expected - NAME=VALUE"},
		{text: "- A=hunter2: x", says: `contains ": "`},
		{text: "- 'A=a': [[hunter2]]", says: `contains ": "`},
		{text: "- name: A\n  value: hunter2", says: "expected - NAME=VALUE"},
		{text: "- A=a\n- A=hunter2", says: "defined twice"},
		{text: "environment:\n  <<: *common", says: "line 2: expected NAME: VALUE"},
		{text: "```yaml\nA: hunter2\n```", says: "Markdown code fence"},
		{text: "// settings\n{\"A\": \"hunter2\"}", says: "line 1 is a comment"},
		{text: "A:\u00a0hunter2", says: "line 1 has a no-break space"},
		{text: "environment:\n\u00a0\u00a0A: hunter2", says: "line 2 has a no-break space"},
	}...))
}
