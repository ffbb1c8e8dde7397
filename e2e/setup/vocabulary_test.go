//go:build accept && linux

package setup

import (
	"maps"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// vocabulary has the words that a reader of the first pages knows: those of the pages, ordinary
// English, and a few exceptions. Any other word is taken for an internal term.
type vocabulary struct {
	stems map[string]bool
	// phrases are the terms of several words that the pages do not have, most from the glossary.
	phrases []string
}

var (
	// internalName matches API paths, policies and hashes.
	internalName = regexp.MustCompile(`\b(?:secret|sys|auth|identity)/[\w+*-]\S*|\b(?:team|app)\.\w+\.\w+\S*|\b[0-9a-f]{40,}\b`)
	// data matches what is no prose: addresses, files, variables, and anything with a digit.
	data         = regexp.MustCompile(`\S+://\S+|cv-\w+\.\S+|conclave-g\d\S+|[\w.~/-]*[/_\d][\w./-]*|\b[\w-]*\.[a-z]\w*\b|\b[a-f]{7,}\b`)
	word         = regexp.MustCompile(`[a-z]{2,}`)
	linkTarget   = regexp.MustCompile(`\]\([^)]*\)|<!--.*-->`)
	glossaryTerm = regexp.MustCompile(`(?m)^\| ([A-Z][a-z -]+) \|`)
	ending       = regexp.MustCompile(`(?:ies|ied|ing|ed|es|ly|s|e|y)$`)
)

// stem is the same for the usual forms of a word.
func stem(word string) string {
	base := ending.ReplaceAllString(word, "")
	if n := len(base); n < 3 {
		return word
	} else if base[n-1] == base[n-2] { // stopped
		return base[:n-1]
	}
	return base
}

func wordsOf(text string) []string {
	return word.FindAllString(strings.ToLower(data.ReplaceAllString(text, " ")), -1)
}

// lines returns those of a file in testdata, without comments.
func lines(t *testing.T, name string) []string {
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

func newVocabulary(t *testing.T) vocabulary {
	v, pages := vocabulary{stems: map[string]bool{}}, ""
	for _, page := range testguide.Path(t, "First steps") {
		pages += strings.ToLower(internalName.ReplaceAllString(linkTarget.ReplaceAllString(testguide.Document(t, page), "]"), ""))
	}
	host, _ := os.Hostname()
	self, _ := user.Current()
	for _, w := range wordsOf(pages + " " + host + " " + self.Username) {
		v.stems[stem(w)] = true
	}
	exceptions := lines(t, "unexplained-terms.tsv")
	for _, line := range exceptions {
		term, reason, _ := strings.Cut(line, "\t")
		pages += " " + term
		if reason == "" || len(exceptions) > maxExceptions {
			t.Errorf("%q needs a reason, and there can be at most %d exceptions", term, maxExceptions)
		}
		for _, w := range wordsOf(term) {
			v.stems[stem(w)] = true
		}
	}
	terms := map[string]bool{}
	for _, w := range strings.Fields("accessor alias app capability entity hash lease metadata mount namespace policy route") {
		terms[stem(w)] = true
	}
	for _, m := range glossaryTerm.FindAllStringSubmatch(testguide.Document(t, "reference/glossary.md"), -1) {
		if term := strings.ToLower(m[1]); !strings.ContainsAny(term, " -") {
			terms[stem(term)] = true
		} else if !strings.Contains(pages, term) {
			v.phrases = append(v.phrases, term)
		}
	}
	for _, phrase := range []string{"first-operator", "from a role", "machine login", "operator certificate", "service string", "short-lived credential"} {
		if !strings.Contains(pages, phrase) {
			v.phrases = append(v.phrases, phrase)
		}
	}
	for _, w := range strings.Fields(strings.Join(lines(t, "ordinary-words.txt"), " ")) {
		v.stems[stem(w)] = true
		if terms[stem(w)] {
			t.Errorf("%q is a term of the manual, and no ordinary word", w)
		}
	}
	return v
}

const maxExceptions = 10

// unknown returns the terms of a text that the reader does not know.
func (v vocabulary) unknown(text string) []string {
	terms := internalName.FindAllString(text, -1)
	for _, w := range wordsOf(text) {
		if !v.stems[stem(w)] {
			terms = append(terms, w)
		}
	}
	for _, phrase := range v.phrases {
		if strings.Contains(strings.ToLower(text), phrase) {
			terms = append(terms, phrase)
		}
	}
	return terms
}

// shown is a command's output or a page of the console.
type shown struct{ where, text string }

// checkVocabulary names each unknown term once, with the first line that has it.
func checkVocabulary(t *testing.T, all []shown) {
	v, first := newVocabulary(t), map[string]string{}
	for _, s := range slices.Backward(all) {
		for line := range strings.Lines(secretInOutput.ReplaceAllString(s.text, "")) {
			for _, term := range v.unknown(line) {
				first[term] = s.where + ": " + strings.TrimSpace(line)
			}
		}
	}
	for _, term := range slices.Sorted(maps.Keys(first)) {
		t.Errorf("unexplained %q in %s", term, first[term])
	}
	if len(first) > 0 {
		t.Log("Reword the message, or explain the term on a page. If it is ordinary English, add it to testdata/ordinary-words.txt.")
	}
}

func TestVocabularyFindsInternalTerms(t *testing.T) {
	t.Parallel()
	v := newVocabulary(t)
	for text, want := range map[string]string{
		"web/shop (dev): stopped the schedules of DB_PASSWORD.":  "",
		"Found 3 secrets in 6 files. Suppressed: allowlist (1).": "",
		`no policy allows read on "secret/data/web/shop"`:        `policy secret/data/web/shop"`,
		"the role team.web.dev.viewer":                           "team.web.dev.viewer",
		"the service has two tombstones":                         "tombstones",
		"the root key":                                           "root key",
	} {
		got := slices.Sorted(slices.Values(v.unknown(text)))
		if strings.Join(got, " ") != want {
			t.Errorf("%q has the unknown terms %q, want %q", text, got, want)
		}
	}
}
