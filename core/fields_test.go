package core_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/kubernetes"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// A limit with a name that was not known was dropped with a warning, and the role gave more than it
// should. Older names are known, what else could be a limit is refused, and what is none is
// ignored.
func TestNoLimitIsDropped(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, kubernetes.Engine(), userpass.WeakEngine()).Unseal()
	for _, kind := range []string{"approle", "cert", "jwt", "kubernetes", "userpass"} {
		s.Op(engine.Write, "sys/auth/"+kind, `{"type": "`+kind+`"}`)
	}
	s.Policy("a", `path "a" { capabilities = ["read"] }`)
	s.Policy("b", `path "b" { capabilities = ["read"] }`)
	const older = `"policies": "a,b", "ttl": "1h", "max_ttl": "2h", "num_uses": 3, "bound_cidrs": ["10.0.0.0/8"], "color": ""`
	const newer = `{"token_policies": ["a", "b"], "token_ttl": 3600, "token_max_ttl": 7200, "token_num_uses": 3, "token_bound_cidrs": ["10.0.0.0/8"]}`
	for _, tt := range []struct{ path, needs, older, newer, ignorable string }{
		{"auth/approle/role/r", ``, `"period": 60, "bound_cidr_list": "10.0.0.0/8"`, `{"token_period": 60, "secret_id_bound_cidrs": ["10.0.0.0/8"]}`, `"local_secret_ids": true`},
		{"auth/kubernetes/role/r", `"bound_service_account_names": "x", "bound_service_account_namespaces": "y", `, older, newer, `"name": "other"`},
		{"auth/jwt/role/r", `"role_type": "jwt", "bound_audiences": "x", "user_claim": "sub", `, older, newer, `"verbose_oidc_logging": true`},
		{"auth/cert/certs/r", fmt.Sprintf(`"certificate": %q, `, testca.New(t, "ca").PEM()), older, newer, `"name": "other"`},
		{"auth/userpass/users/r", `"password": "violet sofa in the rain", `, older, newer, `"username": "other"`},
		{"auth/token/roles/r", ``, `"period": 60, "explicit_max_ttl": "1h"`, `{"token_period": 60, "token_explicit_max_ttl": 3600}`, ``},
	} {
		if warnings, err := s.WriteAsVault(tt.path, "{"+tt.needs+tt.older+"}"); err != nil || len(warnings) > 0 {
			t.Errorf("%s with older names: %v, %v", tt.path, fault.Detail(err), warnings)
			continue
		}
		role := s.Op(engine.Read, tt.path, "")
		var limits scenario.Output
		if err := json.Unmarshal([]byte(tt.newer), &limits); err != nil {
			t.Fatal(err)
		}
		for field, want := range limits {
			if fmt.Sprint(role[field]) != fmt.Sprint(want) {
				t.Errorf("%s has %s %v, want %v", tt.path, field, role[field], want)
			}
		}
		if _, err := s.WriteAsVault(tt.path, "{"+tt.needs+`"token_num_uses": 9, "allowed_countries": "nz"}`); !fault.Is(err, fault.Invalid) ||
			!strings.Contains(err.Error(), "allowed_countries") {
			t.Errorf("%s with a limit that nobody knows: %v", tt.path, err)
		}
		if tt.ignorable == "" {
			continue
		}
		if warnings, err := s.WriteAsVault(tt.path, "{"+tt.needs+tt.ignorable+"}"); err != nil || len(warnings) != 1 {
			t.Errorf("%s with %s: %v, %v", tt.path, tt.ignorable, fault.Detail(err), warnings)
		}
		if after := s.Op(engine.Read, tt.path, ""); fmt.Sprint(after) != fmt.Sprint(role) {
			t.Errorf("%s was %v, and is %v", tt.path, role, after)
		}
	}
}

// Who changes one field of what they have read writes the others, too, also those that say what is
// always so here.
func TestSettingsCanBeWrittenAsTheyAreRead(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/quotas/rate-limit/q", `{"rate": 500}`)
	s.Op(engine.Write, "auth/token/roles/r", `{"orphan": true}`)
	for _, path := range []string{"sys/quotas/rate-limit/q", "sys/quotas/config", "auth/token/roles/r"} {
		out := s.Must(engine.Read, path, new(conclavev1.CallRequest))
		text, err := s.Core.Encode(out)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.WriteAsVault(path, string(text)); err != nil {
			t.Errorf("%s %s: %v", path, text, fault.Detail(err))
		}
	}
}

// What clients of Vault send besides is no reason to refuse them, least of all when rights end.
func TestFieldsOfVaultsClients(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.Op(engine.Write, "auth/userpass/users/ann", `{"password": "violet sofa in the rain"}`)
	s.Op(engine.Write, "identity/entity", `{"name": "ann"}`)
	id := s.Op(engine.Read, "identity/entity/name/ann", "").Text("id")
	for _, x := range [][2]string{
		{"sys/leases/revoke-prefix/auth/userpass", `{"sync": true}`},
		{"auth/userpass/users/ann/password", `{"username": "ann", "password": "violet sofa in the sun"}`},
		{"auth/token/create", `{"id": "mine", "lease": "1h"}`},
		{"identity/entity-alias", `{"name": "ann", "entity_id": "` + id + `", "mount_accessor": "` + s.MethodAccessor("userpass") + `"}`},
	} {
		if _, err := s.WriteAsVault(x[0], x[1]); err != nil {
			t.Errorf("%s %s: %v", x[0], x[1], fault.Detail(err))
		}
	}
	if aliases := s.Op(engine.Read, "identity/entity/name/ann", "")["aliases"].([]any); len(aliases) != 1 {
		t.Errorf("the entity has the aliases %v", aliases)
	}
}

// Settings of mounts and auth methods limit all that they give, so none of them may be dropped.
func TestNoSettingIsDropped(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	for path, inputs := range map[string][]string{
		"sys/auth/x": {
			`{"type": "approle", "max_lease_ttl": "1h"}`, `{"type": "approle", "config": {"max_ttl": "1h"}}`,
			`{"type": "approle", "config": {"user_lockout_config": {"threshold": 3}}}`,
		},
		"sys/mounts/x":           {`{"type": "kv", "max_lease_ttl": "1h"}`, `{"type": "kv", "config": {"max_ttl": "1h"}}`, `{"type": "kv", "required_meta": "owner"}`},
		"sys/auth/approle/tune":  {`{"max_ttl": "1h"}`, `{"user_lockout_config": "x", "user_lockout_threshold": 3}`},
		"sys/mounts/secret/tune": {`{"max_ttl": "1h"}`},
	} {
		for _, input := range inputs {
			if _, err := s.WriteAsVault(path, input); !fault.Is(err, fault.Invalid) {
				t.Errorf("%s %s: %v", path, input, err)
			}
		}
	}
	if _, err := s.WriteAsVault("sys/auth/approle/tune", `{"max_lease_ttl": "1h", "user_lockout_threshold": 3, "user_lockout_duration": 60, "token_type": "service", "imported_from": "auth_ldap_1", "plugin_version": "v1"}`); err != nil {
		t.Fatal(fault.Detail(err))
	}
	got := s.Must(engine.Read, "sys/auth/approle/tune", new(conclavev1.CallRequest)).(*conclavev1.AuthMethodConfig)
	if l := got.UserLockoutConfig; got.MaxLeaseTtl != 3600 || l.GetLockoutThreshold() != 3 || l.GetLockoutDuration() != 60 || got.ImportedFrom != "auth_ldap_1" {
		t.Errorf("the settings are %v", got)
	}
	for _, path := range []string{"sys/auth/approle/tune", "sys/mounts/secret/tune"} {
		text, err := s.Core.Encode(s.Must(engine.Read, path, new(conclavev1.CallRequest)))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.WriteAsVault(path, string(text)); err != nil {
			t.Errorf("%s %s: %v", path, text, fault.Detail(err))
		}
	}
}
