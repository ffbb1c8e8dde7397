package core_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/server/features"
)

var rewrite = flag.Bool("rewrite", false, "write the list of routes anew")

// A route that was moved or written anew could lose what protects it without a word: who may call
// it where, and which of two routes that fit a path answers.
func TestRoutesAreAsListed(t *testing.T) {
	t.Parallel()
	var lines []string
	for mount, e := range core.New(core.Config{Features: features.Config{}.Build}).BuiltIn() {
		mount = strings.TrimSuffix(mount, "/") + "/"
		for i, r := range e.Routes {
			lines = append(lines, strings.TrimSpace(fmt.Sprint(r.Verb, " ", mount, r.Pattern, flags(&r))))
			for _, also := range r.Vault.Also {
				beside := map[bool]string{true: ", beside"}[also.Beside]
				lines = append(lines, fmt.Sprint(cmp.Or(also.Verb, r.Verb), " ", mount, also.Pattern, beside, " is ", r.Verb, " ", mount, r.Pattern))
			}
			for _, later := range e.Routes[i+1:] {
				if r.Verb == later.Verb && overlap(&r, &later) {
					lines = append(lines, fmt.Sprint(r.Verb, " ", mount, r.Pattern, " before ", mount, later.Pattern))
				}
			}
		}
	}
	slices.Sort(lines)
	got, file := strings.Join(lines, "\n")+"\n", "testdata/routes.txt"
	if *rewrite {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.Split(strings.TrimSuffix(string(want), "\n"), "\n")
	for _, l := range lines {
		if !slices.Contains(listed, l) {
			t.Errorf("not listed: %s", l)
		}
	}
	for _, l := range listed {
		if !slices.Contains(lines, l) {
			t.Errorf("not so any more: %s", l)
		}
	}
}

func flags(r *engine.Route) (s string) {
	for _, f := range []struct {
		name string
		on   bool
	}{
		{"anonymous", r.Anonymous},
		{"open", r.Open},
		{"counts guesses", r.Account != nil},
		{"sudo", r.Sudo},
		{"root namespace", r.RootNamespace},
		{"creates or updates", r.Exists != nil},
		{"environments", r.Environments != nil},
		{"frees", r.Frees},
		{"leader", r.Leader},
		{"read-only", r.ReadOnly},
		{"issues", r.Issues},
		{"raw", r.Raw != nil},
		{"unmetered", r.Unmetered},
		{"missing is a bad request", r.Vault.Missing == engine.BadRequest},
		{"missing is forbidden", r.Vault.Missing == engine.Forbidden},
		{"missing is empty", r.Vault.Missing == engine.Empty},
		{"beside", r.Vault.Beside},
		{"bearer", r.Vault.Bearer},
		{"wraps", r.Vault.Wraps},
		{"fold", r.Vault.Fold},
		{"own input", r.Shape.Decode != nil},
		{"own fields", r.Shape.Fields != nil},
		{"own answer", r.Shape.Encode != nil},
	} {
		if f.on {
			s += ", " + f.name
		}
	}
	return s + ", " + r.Impact.Action.String() + ", " + string(r.Impact.Access)
}

// overlap reports whether one path may fit both routes.
func overlap(a, b *engine.Route) bool {
	before, after, wild := cutStar(a.Pattern)
	if !wild {
		_, fits := b.Match(a.Pattern)
		return fits
	}
	before2, after2, wild := cutStar(b.Pattern)
	if !wild {
		_, fits := a.Match(b.Pattern)
		return fits
	}
	return (strings.HasPrefix(before, before2) || strings.HasPrefix(before2, before)) && (strings.HasSuffix(after, after2) || strings.HasSuffix(after2, after))
}

func cutStar(pattern string) (before, after string, found bool) {
	if i := strings.IndexAny(pattern, "*+"); i >= 0 {
		return pattern[:i], pattern[i+1:], true
	}
	return pattern, "", false
}
