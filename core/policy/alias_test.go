package policy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

func TestRulesApplyToBothNamesOfAnEndpoint(t *testing.T) {
	t.Parallel()
	const own, alias = "sys/snapshot/save", "sys/storage/raft/snapshot"
	for _, c := range []struct {
		rules                string
		allowed, withoutSudo bool // without and with the waiver
	}{
		{"", false, false},
		{own + "=read,sudo", true, true},
		{own + "=read", false, false},
		{alias + "=read,sudo", true, true},
		{alias + "=read", false, true},
		{"sys/*=read,sudo", true, true},
		{"sys/*=read", false, false},
		{own + "=read,sudo " + alias + "=deny", false, false},
		{own + "=deny " + alias + "=read,sudo", false, false},
		{"sys/snapshot/*=deny " + alias + "=read,sudo", false, false},
		{own + "=read,sudo " + alias + "=list", true, true},
		{own + "=list " + alias + "=read,sudo", true, true},
		{"sys/*=read,sudo sys/storage/*=deny", false, false},
		{"sys/*=read,sudo " + own + "=deny", false, false},
		{"sys/*=read,sudo " + own + "=list", false, false}, // the alias is no way around a restriction
		{"sys/*=read,sudo " + alias + "=list", false, false},
		{"sys/*=read,sudo " + alias + "=read", true, true},
		{"sys/storage/*=read,sudo " + own + "=list", false, false}, // an exact rule takes precedence
		{"sys/snapshot/*=read,sudo " + alias + "=list", false, false},
		{"sys/storage/*=list " + own + "=read,sudo", true, true},
		{"sys/snapshot/*=list " + alias + "=read,sudo", true, true},
		{"sys/snapshot/*=list sys/storage/*=read,sudo", true, true},
		{"sys/snapshot/*=read,sudo sys/storage/*=list", true, true},
		{"sys/*=deny " + own + "=read,sudo", true, true},
		{"sys/*=deny " + alias + "=read,sudo", true, true},
	} {
		text := `path "other" { capabilities = ["read"] }`
		for rule := range strings.FieldsSeq(c.rules) {
			path, words, _ := strings.Cut(rule, "=")
			text += fmt.Sprintf("\npath %q { capabilities = [\"%s\"] }", path, strings.ReplaceAll(words, ",", `", "`))
		}
		p, err := Parse("p", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		acl := New([]*Policy{p}, nil)
		for waived, want := range map[bool]bool{false: c.allowed, true: c.withoutSudo} {
			q := acl.Deciding(Question{Path: own, Capability: Read | Sudo}, Question{Path: alias, Capability: Read | Sudo}, waived)
			if acl.Decide(&q).Allowed != want {
				t.Errorf("%s, sudo waived: %v: %s", c.rules, waived, acl.Explain(&q))
			}
		}
	}
}

func TestAliasDoesNotBypassTheLimitsOfTheOwnName(t *testing.T) {
	t.Parallel()
	for limit, want := range map[string]Reason{
		`denied_parameters = {"ttl" = []}`:    ParameterDenied,
		`allowed_parameters = {"other" = []}`: ParameterNotAllowed,
		`required_parameters = ["other"]`:     ParameterMissing,
		`min_wrapping_ttl = "1s"`:             WrappingTTL,
		`denied_parameters = {"other" = []}`:  Granted,
	} {
		p, err := Parse("p", []byte(`path "sys/mounts/*" { capabilities = ["update"] }
path "sys/auth/*" {
capabilities = ["update", "sudo"]
`+limit+"\n}"))
		if err != nil {
			t.Fatal(err)
		}
		own := Question{Path: "sys/auth/a/tune", Capability: Update | Sudo, Parameters: func() []engine.Parameter { return []engine.Parameter{{Names: []string{"ttl"}, Values: []string{"1h"}}} }}
		alias := own
		alias.Path = "sys/mounts/auth/a/tune"
		acl := New([]*Policy{p}, nil)
		if q := acl.Deciding(own, alias, true); acl.Decide(&q).Reason != want {
			t.Errorf("%s: %s", limit, acl.Explain(&q))
		}
	}
}
