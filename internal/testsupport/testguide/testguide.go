// Package testguide reads the manual for tests: the commands of its pages, and the example company
// of docs/access/policy-examples.md.
package testguide

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Company is who is there, and who may do what.
type Company struct {
	// Policies are texts by name.
	Policies map[string]string
	People   map[string]Person
	// Questions are those that the guide asks, with its answers.
	Questions []Question
}

// Person is somebody, or a service.
type Person struct {
	Policies []string
	Metadata map[string]string
}

// Question is a call of 'conclave policy why'.
type Question struct {
	Who, Capability, Path string
	Answer                string
}

func root(t testing.TB) string {
	t.Helper()
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Dir(string(module))
}

// Document returns a page by its path under docs/.
func Document(t testing.TB, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root(t), "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Text returns the pages about policies, with the example company last.
func Text(t testing.TB) string {
	t.Helper()
	return Document(t, "access/policies.md") + Document(t, "access/policy-examples.md")
}

// Blocks returns the code of one language in a text.
func Blocks(text, language string) []string {
	var found []string
	for _, b := range strings.Split(text, "```"+language+"\n")[1:] {
		code, _, _ := strings.Cut(b, "```")
		found = append(found, code)
	}
	return found
}

// Read returns the company.
func Read(t testing.TB) *Company {
	t.Helper()
	text := Text(t)
	examples := Blocks(text, "hcl")
	c := &Company{Policies: policies(examples[len(examples)-1]), People: map[string]Person{}}
	_, table, _ := strings.Cut(text, "| Entities | Policies |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		cells := strings.Split(row, "|")
		who, _, _ := strings.Cut(cells[1], ", with")
		for group := range strings.FieldsSeq(who) {
			for _, name := range expand(group) {
				p := Person{Policies: strings.Fields(cells[2])}
				if parts := strings.Split(name, "-"); len(parts) == 3 {
					p.Metadata = map[string]string{"service": parts[0], "environment": parts[1]}
				}
				c.People[name] = p
			}
		}
	}
	question := regexp.MustCompile(`(?m)^\$ conclave policy why --identity (\S+) (\S+) (\S+)\n(.*)$`)
	for _, m := range question.FindAllStringSubmatch(text, -1) {
		c.Questions = append(c.Questions, Question{Who: m[1], Capability: m[2], Path: m[3], Answer: m[4]})
	}
	if len(c.Policies) != 20 || len(c.People) != 50 || len(c.Questions) < 10 {
		t.Fatalf("the guide has %d policies, %d identities and %d questions", len(c.Policies), len(c.People), len(c.Questions))
	}
	return c
}

// policies cuts a block into policies. Each begins with a comment: its name, and what it is for.
func policies(code string) map[string]string {
	heading := regexp.MustCompile(`(?m)^# ([a-z-]+)(:.*)?$`)
	all := map[string]string{}
	starts := heading.FindAllStringSubmatchIndex(code, -1)
	for i, at := range starts {
		end := len(code)
		if i+1 < len(starts) {
			end = starts[i+1][0]
		}
		all[code[at[2]:at[3]]] = code[at[0]:end]
	}
	return all
}

var braces = regexp.MustCompile(`^(.*?)\{([^}]*)\}(.*)$`)

// expand writes out a name such as a-{b,c}.
func expand(name string) []string {
	m := braces.FindStringSubmatch(name)
	if m == nil {
		return []string{name}
	}
	var names []string
	for word := range strings.SplitSeq(m[2], ",") {
		names = append(names, expand(m[1]+word+m[3])...)
	}
	return names
}
