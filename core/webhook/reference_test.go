package webhook

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	gotypes "go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/reference/events.md")

const referencePage = "../../docs/reference/events.md"

// eventDocs describes each event type. A field that ends in "?" is optional.
var eventDocs = map[string]struct{ meaning, fields string }{
	"rotation.begun":      {"A rotation started.", "id policy"},
	"rotation.due":        {"A secret whose policy has no rotator must be rotated soon. Sent at each alert time of the policy.", "policy time"},
	"rotation.failed":     {"A rotation step failed. Retries that fail again do not repeat the event.", "id reason step"},
	"rotation.finished":   {"A rotation completed, and its grace period, if any, is over.", "id stragglers? version?"},
	"rotation.overdue":    {"A secret is past its rotation time and has no exception.", "policy time"},
	"rotation.promoted":   {"The new value became the current version. The grace period starts.", "id version"},
	"rotation.stragglers": {"The previous value expired before all known readers had read the new value.", "id stragglers version"},
	"rotation.waiting":    {"Half of the grace period has passed, and some known readers have not read the new value.", "id stragglers until"},
	"secret.expired":      {"A secret reached its expiration time.", "policy? time"},
	"secret.expiring":     {"A secret expires soon. Sent at each alert time, even for a secret without a rotation policy.", "policy? time"},
	"webhook.test":        {"`conclave webhook test` was run. Sent only to that webhook, regardless of its event patterns. `data` is empty.", ""},
}

var dataDocs = map[string]string{
	"environment": "The secret's `environment` label, or an empty string.",
	"id":          "The ID of the rotation. All events of one rotation have the same value.",
	"owner":       "The secret's `owner` label, or an empty string.",
	"path":        "The path of the secret in its namespace, such as `secret/app/db`.",
	"policy":      "The name of the rotation policy that applies to the secret.",
	"reason":      "The error message of the failed step.",
	"step":        "The step that failed, such as `create`, `set` or `test`.",
	"stragglers":  "The readers that have not read the new value, separated by semicolons.",
	"time":        "When the secret expires or is due for rotation, in RFC 3339 format.",
	"until":       "When the grace period ends, in RFC 3339 format.",
	"version":     "The version number of the new value.",
}

var envelopeDocs = map[string]string{
	"type":      "The event type.",
	"timestamp": "When the event occurred, in RFC 3339 format (UTC).",
	"id":        "The ID of the event. A repeated delivery has the same ID.",
	"cluster":   "The ID of the cluster.",
	"epoch":     "The epoch of the cluster, a number. Promoting a follower cluster increases it.",
	"namespace": "The path of the namespace. Empty for the root namespace.",
	"data":      "An object with the fields of the event type.",
}

// sendersOfEvents parses this package and every package of core that calls Raise.
func sendersOfEvents(t *testing.T) (files []*ast.File) {
	t.Helper()
	byDir, sends := map[string][][]byte{}, map[string]bool{"../webhook": true}
	if err := filepath.WalkDir("..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		dir := filepath.ToSlash(filepath.Dir(path))
		byDir[dir], sends[dir] = append(byDir[dir], text), sends[dir] || strings.Contains(string(text), ".Raise(")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	maps.DeleteFunc(byDir, func(dir string, _ [][]byte) bool { return !sends[dir] })
	for dir, texts := range byDir {
		for _, text := range texts {
			file, err := parser.ParseFile(token.NewFileSet(), dir, text, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
	}
	return files
}

func stringLiteral(n ast.Node) (s string) {
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		s, _ = strconv.Unquote(literal.Value) // the parser has checked it
	}
	return s
}

// eventsInSource returns the literals that look like an event type, and the keys of event data.
func eventsInSource(t *testing.T) (types, fields []string) {
	t.Helper()
	eventType := regexp.MustCompile(`^[a-z]+(\.[a-z_-]+)+$`)
	for _, file := range sendersOfEvents(t) {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.BasicLit:
				if s := stringLiteral(n); eventType.MatchString(s) {
					types = append(types, s)
				}
			case *ast.CompositeLit:
				if n.Type != nil && gotypes.ExprString(n.Type) == "map[string]any" {
					for _, e := range n.Elts {
						fields = append(fields, stringLiteral(e.(*ast.KeyValueExpr).Key))
					}
				}
			case *ast.IndexExpr:
				fields = append(fields, stringLiteral(n.Index))
			}
			return true
		})
	}
	slices.Sort(types)
	slices.Sort(fields)
	return slices.Compact(types), slices.DeleteFunc(slices.Compact(fields), func(s string) bool { return s == "" })
}

func TestEventReference(t *testing.T) {
	t.Parallel()
	var page strings.Builder
	row := func(name, meaning string, more ...string) {
		if meaning == "" {
			t.Errorf("%s has no description in reference_test.go", name)
		}
		fmt.Fprintf(&page, "| `%s` | %s |\n", name, strings.Join(append([]string{meaning}, more...), " | "))
	}
	page.WriteString(`# Webhook events

<!-- Generated from the code by: go test ./core/webhook -run Reference -rewrite -->

A [webhook](../deliver/webhooks.md) receives each event as a JSON object. Events never contain secret values.

## Envelope

| Field | Meaning |
|---|---|
`)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[message]()) {
		row(f.Tag.Get("json"), envelopeDocs[f.Tag.Get("json")])
	}
	page.WriteString("\n## Event types\n\nThe `data` of every `rotation.*` and `secret.*` event has the fields `path`, `owner` and `environment`.\n\n" +
		"| Type | Meaning | Additional fields |\n|---|---|---|\n")
	types, fields := eventsInSource(t)
	for _, name := range types {
		listed := strings.Fields(eventDocs[name].fields)
		for i, field := range listed {
			field, optional := strings.CutSuffix(field, "?")
			if !slices.Contains(fields, field) {
				t.Errorf("%s is described with the field %s, which the code does not send", name, field)
			}
			if listed[i] = "`" + field + "`"; optional {
				listed[i] += " (optional)"
			}
		}
		if len(listed) == 0 {
			listed = []string{"none"}
		}
		row(name, eventDocs[name].meaning, strings.Join(listed, ", "))
	}
	page.WriteString("\n## Data fields\n\nAll values are strings.\n\n| Field | Meaning |\n|---|---|\n")
	for _, name := range fields {
		row(name, dataDocs[name])
	}
	if len(eventDocs) > len(types) || len(dataDocs) > len(fields) {
		t.Errorf("more is described than the code sends: it has the events %v and the fields %v", types, fields)
	}
	if *rewrite && !t.Failed() {
		if err := os.WriteFile(referencePage, []byte(page.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(referencePage); err != nil || string(got) != page.String() {
		t.Errorf("docs/reference/events.md is out of date; run: go test ./core/webhook -run Reference -rewrite (%v)", err)
	}
}
