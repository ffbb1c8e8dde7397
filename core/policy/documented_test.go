package policy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// documented is what Vault's documentation and that of OpenBao say of the language, each statement
// with calls that show it. A call is "capability path", with parameters as name=value (a list has
// several), wrap=DURATION, limit=N and of=ENVIRONMENT; "no" before it means denied.
var documented = []struct{ says, policy, calls string }{
	{
		"what nothing allows is denied, and a path without wildcards is itself alone",
		`path "secret/foo" { capabilities = ["read"] }`,
		`read secret/foo; no update secret/foo; no delete secret/foo; no read secret/food; no read secret/foo/bar; no read sys/mounts`,
	},
	{
		"a more specific denial comes before a general right",
		`path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
		 path "secret/super-secret" { capabilities = ["deny"] }`,
		`read secret/foo; patch secret/a/b; no read secret/super-secret; no list secret/super-secret; read secret/super-secret/x`,
	},
	{
		"a * at the end stands for every continuation",
		`path "secret/bar/*" { capabilities = ["read"] }
		 path "secret/zip-*" { capabilities = ["read"] }`,
		`read secret/bar/zip; read secret/bar/zip/zap; no read secret/bars/zip; no read secret/bar
		 read secret/zip-zap; read secret/zip-zap/zong; no read secret/zip/zap`,
	},
	{
		"a + stands for one segment",
		`path "secret/+/teamb" { capabilities = ["read"] }
		 path "secret/+/+/teamb" { capabilities = ["list"] }`,
		`read secret/foo/teamb; no read secret/teamb; no read secret/foo/bar/teamb; list secret/foo/bar/teamb; list secret/bar/foo/teamb`,
	},
	{
		"1: an earlier wildcard has a lower priority",
		`path "secret/+/b" { capabilities = ["read"] } path "secret/a*" { capabilities = ["list"] }`,
		`no read secret/a/b; list secret/a/b; read secret/x/b`,
	},
	{
		"2: a * at the end has a lower priority",
		`path "secret/+/*" { capabilities = ["read"] } path "secret/+/+/+" { capabilities = ["list"] }`,
		`no read secret/a/b/c; list secret/a/b/c; read secret/a/b`,
	},
	{
		"3: more + have a lower priority, so secret/* comes before secret/+/+/foo/*",
		`path "secret/+/+/foo/*" { capabilities = ["read"] } path "secret/*" { capabilities = ["list"] }`,
		`no read secret/a/b/foo/c; list secret/a/b/foo/c`,
	},
	{
		"4: the shorter one has a lower priority",
		`path "secret/+/b*" { capabilities = ["read"] } path "secret/+/bc*" { capabilities = ["list"] }`,
		`no read secret/a/bcd; list secret/a/bcd; read secret/a/bd`,
	},
	{
		"5: the one that sorts first has a lower priority",
		`path "secret/+/+/c" { capabilities = ["read"] } path "secret/+/b/+" { capabilities = ["list"] }`,
		`no read secret/a/b/c; list secret/a/b/c; read secret/a/x/c`,
	},
	{
		"the same path in several policies grants the union; a denial among them wins",
		`path "secret/a" { capabilities = ["read"] } path "secret/b" { capabilities = ["read", "sudo"] }
		 ---
		 path "secret/a" { capabilities = ["update"] } path "secret/b" { capabilities = ["deny"] }`,
		`read secret/a; update secret/a; no delete secret/a; no read secret/b`,
	},
	{
		"a list has a path with a slash at its end, and fits rules without it too",
		`path "secret/metadata/*" { capabilities = ["list"] }
		 path "secret/metadata/private/*" { capabilities = ["deny"] }
		 path "secret/metadata/hidden" { capabilities = ["deny"] }
		 path "kv/a" { capabilities = ["list"] } path "kv/b/" { capabilities = ["list"] }`,
		`list secret/metadata; list secret/metadata/app; no list secret/metadata/private; no list secret/metadata/hidden; list kv/a; list kv/b`,
	},
	{
		"the old word policy stands for capabilities",
		`path "a" { policy = "read" } path "b" { policy = "write" } path "c" { policy = "sudo" } path "d*" { policy = "write" } path "d" { policy = "deny" }`,
		`read a; list a; no update a; create b; update b; delete b; no patch b; no sudo b; sudo c; no read d; read d/x`,
	},
	{
		"required parameters must be there",
		`path "secret/profile" { capabilities = ["create", "delete"] required_parameters = ["name", "id"] }`,
		`create secret/profile name=a id=1; create secret/profile NAME=a id=1 x=2; no create secret/profile name=a; delete secret/profile`,
	},
	{
		"an allowed parameter with an empty list may have any value, others may not be there",
		`path "auth/userpass/users/*" { capabilities = ["update"] allowed_parameters = { "password" = [] } }`,
		`update auth/userpass/users/a password=x; update auth/userpass/users/a; no update auth/userpass/users/a password=x token_ttl=1h`,
	},
	{
		"an allowed parameter with values has one of them; * lets others in",
		`path "transit/keys/*" { capabilities = ["update"] allowed_parameters = { "period" = ["8h", "24h"] } }
		 path "secret/foo" { capabilities = ["create"] allowed_parameters = { "bar" = ["zip", "zap"] "*" = [] } }`,
		`update transit/keys/a period=8h; no update transit/keys/a period=1h; no update transit/keys/a period=8h type=x
		 create secret/foo bar=zip baz=1; no create secret/foo bar=zop; create secret/foo baz=1`,
	},
	{
		"a denied parameter may not be there, or not with these values; * denies all; a denial comes before what is allowed",
		`path "a" { capabilities = ["update"] denied_parameters = { "policies" = [] } }
		 path "b" { capabilities = ["update"] denied_parameters = { "policies" = ["admin"] } }
		 path "c" { capabilities = ["update"] denied_parameters = { "*" = [] } }
		 path "d" { capabilities = ["update"] denied_parameters = { "x" = ["1"] } allowed_parameters = { "x" = [] } }`,
		`update a x=1; no update a policies=dev; update b policies=dev; no update b policies=admin; update c; no update c x=1; update d x=2; no update d x=1; no update d y=1`,
	},
	{
		"values can begin or end with a *",
		`path "a" { capabilities = ["create"] allowed_parameters = { "bar" = ["foo-*", "*.org", "*mid*"] } }
		 path "b" { capabilities = ["create"] allowed_parameters = { "bar" = ["baz/*"] } }`,
		`create a bar=foo-1; create a bar=x.org; create a bar=amidst; no create a bar=foo; no create a bar=x.com; create b bar=baz/quux,wibble`,
	},
	{
		"booleans and numbers are values as well, and a default is not known here",
		`path "secret/foo" { capabilities = ["create"] required_parameters = ["no_store"] denied_parameters = { "no_store" = [false, "false"] "n" = [0x10] } }`,
		`no create secret/foo value=bar; no create secret/foo no_store=false; create secret/foo no_store=true; no create secret/foo no_store=true n=16`,
	},
	{
		"a list is allowed when all in it are, and denied when one in it is, in whichever form it comes; or as a whole",
		`path "a" { capabilities = ["update"] allowed_parameters = { "x" = ["A", "B", ["C", "D"]] } }
		 path "d" { capabilities = ["update"] denied_parameters = { "x" = ["A", "B", ["C", "D"]] } }`,
		`update a x=A; update a x=A x=B; update a x=B x=A; update a x=A,B; update a x=C x=D; no update a x=A x=C; no update a x=C; no update a x=D x=C; no update a x=A,C
		 no update d x=A; no update d x=Z x=B; no update d x=Z,B; no update d x=C x=D; update d x=C; update d x=Z x=Y`,
	},
	{
		"an answer can have to be wrapped, for a time within bounds",
		`path "auth/approle/role/my-role/secret-id" { capabilities = ["create", "update"] min_wrapping_ttl = "1s" max_wrapping_ttl = "90s" }`,
		`no update auth/approle/role/my-role/secret-id; update auth/approle/role/my-role/secret-id wrap=1s
		 update auth/approle/role/my-role/secret-id wrap=90s; no update auth/approle/role/my-role/secret-id wrap=91s`,
	},
	{
		"of several bounds for one path the lowest count",
		`path "a" { capabilities = ["read"] min_wrapping_ttl = "10s" max_wrapping_ttl = "90s" }
		 ---
		 path "a" { capabilities = ["list"] min_wrapping_ttl = 5 max_wrapping_ttl = "1m" }`,
		`read a wrap=5s; read a wrap=60s; no read a wrap=61s; no read a wrap=4s`,
	},
	{
		"a rule can end",
		`path "a" { capabilities = ["read"] expiration = "2026-01-02T15:04:05Z" } path "b" { capabilities = ["read"] expiration = "2036-01-02T15:04:05+02:00" }`,
		`no read a; read b`,
	},
	{
		"lists can be bound to pages, and then to name their size",
		`path "a" { capabilities = ["list"] pagination_limit = 100 }
		 path "b" { capabilities = ["list", "scan"] pagination_limit = "100" required_parameters = ["limit"] }`,
		`list a; list a limit=100; no list a limit=101; no list b; scan b limit=5; no scan b limit=500; no scan a`,
	},
	{
		"templates stand for what is known of the caller, in paths",
		`path "secret/data/{{identity.entity.id}}/*" { capabilities = ["read"] }
		 path "secret/data/team/{{ identity.entity.metadata.team }}" { capabilities = ["read"] }
		 path "secret/data/user-{{identity.entity.aliases.auth_ldap_1.name}}*" { capabilities = ["read"] }
		 path "secret/data/k8s/{{identity.entity.aliases.auth_k8s_2.metadata.service_account_namespace}}/*" { capabilities = ["read"] }
		 path "secret/data/cost/{{identity.entity.aliases.auth_k8s_2.custom_metadata.center.id}}" { capabilities = ["read"] }
		 path "secret/data/groups/{{identity.groups.ids.g-1.name}}/*" { capabilities = ["read"] }
		 path "secret/data/groups/{{identity.groups.names.ops.id}}/+" { capabilities = ["read"] }
		 path "secret/data/zone/{{identity.groups.names.ops.metadata.zone}}" { capabilities = ["read"] }
		 path "secret/data/groups/{{identity.groups.names.admins.id}}/+" { capabilities = ["read"] }`,
		`read secret/data/e-1/x; no read secret/data/e-2/x; read secret/data/team/red; read secret/data/user-al/x; read secret/data/k8s/prod/db; read secret/data/cost/77
		 read secret/data/groups/ops/x; read secret/data/groups/g-1/x; read secret/data/zone/eu; no read secret/data/groups/admins/x`,
	},
}

// pinned is what our own documentation says of policies for some environments.
var pinned = []struct{ says, policy, calls string }{
	{
		"of secrets, all rules of the policy are for those of its environment alone; one without is none of them",
		`environment = "dev" path "a" { capabilities = ["read"] } path "b/*" { capabilities = ["list"] }`,
		`read a of=dev; no read a of=prod; no read a of=; no read a of=Dev; no list b/c of=prod; read a; list b/c`,
	},
	{
		"it can name several, and stand anywhere in the text",
		`{"path": {"a": {"capabilities": ["read"]}}, "environment": ["dev", "test"]}`,
		`read a of=dev; read a of=test; no read a of=prod`,
	},
	{
		"a write that moves a secret needs one policy for both environments",
		`environment = "dev" path "a" { capabilities = ["update"] } path "b" { capabilities = ["update"] }
		 ---
		 environment = ["test"] path "a" { capabilities = ["update"] }
		 ---
		 environment = ["dev", "test"] path "b" { capabilities = ["update"] }`,
		`update a of=dev of=dev; update a of=test; no update a of=dev of=test; no update a of=test of=dev; update b of=dev of=test; no update b of=dev of=prod; no update b of=dev of=`,
	},
	{
		"what others allow on the same path is added, each for its own secrets and within its own limits",
		`environment = "dev" path "a" { capabilities = ["read", "update"] required_parameters = ["x"] allowed_parameters = { "x" = ["1"] } }
		 ---
		 path "a" { capabilities = ["read"] }`,
		`read a of=prod; read a of=; no update a of=prod x=1; no read a of=dev; read a of=dev x=1; update a of=dev x=1; read a of=prod x=2`,
	},
	{
		"a denial is for all secrets, and a specific path stands in the way of general ones for all",
		`path "a/*" { capabilities = ["read"] }
		 ---
		 environment = "dev" path "a/b" { capabilities = ["deny"] } path "a/c" { capabilities = ["read"] }`,
		`read a/x of=prod; no read a/b of=prod; no read a/b of=dev; no read a/c of=prod; read a/c of=dev`,
	},
}

var caller = &Subject{
	Entity: Named{ID: "e-1", Name: "alice", Metadata: map[string]string{"team": "red"}},
	Aliases: []Alias{
		{Mount: "auth_ldap_1", Named: Named{Name: "al"}},
		{Mount: "auth_k8s_2", Named: Named{Metadata: map[string]string{"service_account_namespace": "prod"}}, CustomMetadata: map[string]string{"center.id": "77"}},
	},
	Groups: []Named{{ID: "g-1", Name: "ops", Metadata: map[string]string{"zone": "eu"}}},
}

// call reads the notation of the tables.
func call(t testing.TB, text string) *Question {
	words := strings.Fields(text)
	q := &Question{Capability: ParseCapability(words[0]), Path: words[1], Now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	if q.Capability == 0 {
		t.Fatalf("no capability in %q", text)
	}
	var given []engine.Parameter
	for _, word := range words[2:] {
		name, value, _ := strings.Cut(word, "=")
		switch last := len(given) - 1; {
		case name == "wrap":
			q.WrapTTL, _ = time.ParseDuration(value)
		case name == "of":
			q.Environments = append(q.Environments, value)
		case name == "limit":
			q.Limit = map[string]int{"5": 5, "100": 100, "101": 101, "500": 500}[value]
		case last >= 0 && given[last].Names[0] == strings.ToLower(name):
			given[last].Values = append(given[last].Values, value)
		default:
			given = append(given, engine.Parameter{Names: []string{strings.ToLower(name)}, Values: []string{value}})
		}
	}
	q.Parameters = func() []engine.Parameter { return given }
	return q
}

func TestDocumented(t *testing.T) {
	t.Parallel()
	for _, c := range slices.Concat(documented, pinned) {
		var policies []*Policy
		for text := range strings.SplitSeq(c.policy, "---") {
			policies = append(policies, parse(t, "test", text))
		}
		acl := New(policies, caller)
		for text := range strings.FieldsFuncSeq(c.calls, func(r rune) bool { return r == ';' || r == '\n' }) {
			text, denied := strings.CutPrefix(strings.TrimSpace(text), "no ")
			if d := acl.Decide(call(t, text)); d.Allowed == denied {
				t.Errorf("%s: %s: %+v", c.says, text, d)
			}
		}
	}
}

// A name that somebody chose must not widen a rule, whether the rule allows or denies
// (GHSA-59w7-v8rr-pr4p).
func TestNamesDoNotWiden(t *testing.T) {
	t.Parallel()
	p := parse(t, "own", `
path "secret/*" { capabilities = ["read"] }
path "secret/home/{{identity.entity.name}}/*" { capabilities = ["read", "update"] }
path "secret/home/{{identity.entity.name}}/keys" { capabilities = ["deny"] }
`)
	for name, own := range map[string]string{"+": "+", "*": "*", "bob/x": "bob/x", "a,bob": "a,bob", "b*": "b*"} {
		acl := New([]*Policy{p}, &Subject{Entity: Named{Name: name}})
		for _, text := range []string{"update secret/home/bob/x", "update secret/home/bob/x/y", "read secret/home/" + own + "/x", "read secret/home/" + own + "/keys"} {
			if d := acl.Decide(call(t, text)); d.Allowed {
				t.Errorf("%q may %s: %+v", name, text, d)
			}
		}
		if d := acl.Decide(call(t, "read secret/home/bob2/x")); !d.Allowed {
			t.Errorf("%q lost what a rule without template allows: %+v", name, d)
		}
	}
}

// Which of two names at one auth method counts would be chance (CVE-2021-43998).
func TestTwoAliasesOfOneMount(t *testing.T) {
	t.Parallel()
	p := parse(t, "own", `path "secret/{{identity.entity.aliases.ldap.name}}" { capabilities = ["read"] }`)
	acl := New([]*Policy{p}, &Subject{Aliases: []Alias{{Mount: "ldap", Named: Named{Name: "a"}}, {Mount: "ldap", Named: Named{Name: "b"}}}})
	if acl.Decide(call(t, "read secret/a")).Allowed || acl.Decide(call(t, "read secret/b")).Allowed {
		t.Error("one of the aliases was taken")
	}
}
