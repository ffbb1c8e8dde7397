package policy

import (
	"strings"
	"testing"
	"time"
)

func staleRules(t *testing.T, text string) *Policy {
	t.Helper()
	p, err := Parse("p", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestStaleness(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{
		staleRules(t, `
		path "*"       { capabilities = ["read", "stale"] }
		path "two"     { capabilities = ["read", "stale"]  max_stale = "1m" }
		path "two"     { capabilities = ["stale"]          max_stale = "2m" }
		path "ended"   { capabilities = ["read", "stale"] }
		path "ended"   { capabilities = ["stale"]  max_stale = "1h"  expiration = "2001-01-01T00:00:00Z" }
		path "denied"  { capabilities = ["stale"]  max_stale = "1h" }
		path "denied"  { capabilities = ["deny"] }
		path "plain"   { capabilities = ["read"] }
		path "legacy"  { policy = "sudo" }`),
		staleRules(t, `environment = "dev"
		path "plain" { capabilities = ["read", "stale"] }`),
	}, nil)
	for path, want := range map[string]time.Duration{"any": 5 * time.Second, "two": 2 * time.Minute, "ended": 5 * time.Second, "denied": 0, "plain": 0, "legacy": 0} {
		if got := acl.Staleness(&Question{Path: path, Capability: Read, Now: time.Now(), Environments: []string{"prod"}}); got != want {
			t.Errorf("%s: %v, not %v", path, got, want)
		}
	}
}

func TestMaxStaleIsChecked(t *testing.T) {
	t.Parallel()
	for rule, want := range map[string]string{
		`capabilities = ["read"]  max_stale = "1m"`:     `requires the capability "stale"`,
		`capabilities = ["stale"] max_stale = "61m"`:    "between 1s and 1h",
		`capabilities = ["stale"] max_stale = 0`:        "between 1s and 1h",
		`capabilities = ["stale"] max_stale = "always"`: "must be a duration",
	} {
		if _, err := Parse("p", []byte(`path "a" { `+rule+` }`)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", rule, err)
		}
	}
}

func TestNobodyGivesAwayMoreStalenessThanTheyHave(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{staleRules(t, `
		path "a/*"  { capabilities = ["list", "stale"]  max_stale = "1m" }
		path "b/*"  { capabilities = ["list", "stale"] }
		path "b/x/" { capabilities = ["list"] }`)}, nil)
	for text, want := range map[string]bool{
		`path "a/*" { capabilities = ["list", "stale"] }`:                   true,
		`path "a/*" { capabilities = ["list", "stale"]  max_stale = "1m" }`: true,
		`path "a/*" { capabilities = ["list", "stale"]  max_stale = "2m" }`: false,
		`path "b/*" { capabilities = ["list"] }`:                            true,
		`path "b/*" { capabilities = ["list", "stale"] }`:                   false,
	} {
		if got, _ := acl.Covers(staleRules(t, text), time.Now()); got != want {
			t.Errorf("%s: covered is %v", text, got)
		}
	}
}
