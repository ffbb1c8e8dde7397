package policy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestExplain(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{parse(t, "app", `
path "wrapped" { capabilities = ["read"] min_wrapping_ttl = 5 }
path "short" { capabilities = ["read"] max_wrapping_ttl = 60 }
path "form" { capabilities = ["update"] required_parameters = ["ttl"] allowed_parameters = { "ttl" = ["1h"] } denied_parameters = { "policies" = [] } }
path "names" { capabilities = ["list"] pagination_limit = 10 }
path "team/{{identity.entity.metadata.team}}/*" { capabilities = ["read"] }
path "home/{{identity.entity.name}}/*" { capabilities = ["read"] }
path "both" { capabilities = ["read"] }
path "ends" { capabilities = ["list"] }
path "ends" { capabilities = ["read"] expiration = "2020-01-01T00:00:00Z" }
`), parse(t, "more", `path "both" { capabilities = ["update"] }`), parse(t, "dev", `environment = ["dev", "test"]
path "of-dev" { capabilities = ["read"] }`)}, &Subject{Entity: Named{Name: "a/b"}})
	for question, want := range map[string]string{
		"read wrapped":                 `"wrapped" (policy app, line 2) requires response wrapping with a TTL of 5s or more`,
		"read short":                   `"short" (policy app, line 3) requires response wrapping with a TTL of at most 1m`,
		"update form":                  `"form" (policy app, line 4) requires the parameter "ttl"`,
		"update form ttl=2h":           `"form" (policy app, line 4) does not allow the parameter "ttl" or its value`,
		"update form ttl=1h POLICIES=": `"form" (policy app, line 4) denies the parameter "policies" or its value`,
		"list names limit=100":         `"names" (policy app, line 5) allows lists of at most 10 names`,
		"read team/red/x": `no policy allows read on "team/red/x"; "team/{{identity.entity.metadata.team}}/*" (policy app, line 6) needs identity.entity.metadata.team, ` +
			`which the caller does not have`,
		"read home/a/b/c":       `"home/a/b/*" (policy app, line 7) has a template value that contains one of * + / , and therefore denies everything`,
		"update both":           `"both" (policy more, line 1) allows update`,
		"delete both":           `"both" (policy app, line 8) allows read, update, not delete`,
		"read ends":             `"ends" (policy app, line 9) allows list, not read`,
		"read of-dev of=dev":    `"of-dev" (policy dev, line 2) allows read; for secrets, only in the environment dev or test`,
		"read of-dev of=prod":   `"of-dev" (policy dev, line 2) allows read only for secrets in the environment dev or test`,
		"update of-dev of=prod": `"of-dev" (policy dev, line 2) allows nothing, not update`,
		"read nowhere":          `no policy allows read on "nowhere"`,
	} {
		if diff := cmp.Diff(want, acl.Explain(call(t, question))); diff != "" {
			t.Errorf("%s: %s", question, diff)
		}
	}
	if said := Root().Explain(call(t, "read x")); said != "the root token has full access" {
		t.Error(said)
	}
}

func TestAll(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{parse(t, "app", `
path "secret/data/{{identity.entity.name}}/*" { capabilities = ["read"] }
path "kv/+" { capabilities = ["list"] }
path "old" { capabilities = ["read"] expiration = "2020-01-01T00:00:00Z" }
`), parse(t, "dev", `environment = "dev" path "kv/+" { capabilities = ["read"] } path "kv/+" { capabilities = ["update"] }`)}, caller)
	var got []string
	for path, may := range acl.All(time.Now()) {
		got = append(got, strings.Join(append([]string{path, may.Capabilities.String()}, may.Environments...), " "))
	}
	if want := []string{"kv/+ list", "kv/+ read, update dev", "secret/data/alice/* read"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// Each denial looked through all rules for the one that comes nearest, whether or not anybody read
// that.
func TestReasonsCostTheSameWithManyRules(t *testing.T) {
	q := call(t, "read nowhere")
	var cost [2]float64
	for i, rules := range []int{1000, 10_000} {
		var text strings.Builder
		for n := range rules {
			fmt.Fprintf(&text, "path \"some/%d\" { capabilities = [\"read\"] }\n", n)
		}
		acl := New([]*Policy{parse(t, "big", text.String())}, nil)
		cost[i] = testing.AllocsPerRun(10, func() { acl.Reason(q) })
	}
	if cost[1] > 2*cost[0] { // the race detector empties fmt's pool at random
		t.Errorf("a denial takes %v allocations with 1,000 rules and %v with 10,000", cost[0], cost[1])
	}
	acl := New([]*Policy{parse(t, "app", `path "no/where" { capabilities = ["read"] }`)}, nil)
	if few, asked := acl.Reason(q), acl.Explain(q); few != asked {
		t.Errorf("with few rules the reason is %q, and the explanation %q", few, asked)
	}
}
