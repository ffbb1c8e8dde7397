//go:build accept && linux

package siem

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// request is made by root, by the token of the last login or creation, by nobody, or with a wrong
// token.
type request struct{ who, method, path, body string }

const policy = `{"policy": "path \"secret/data/app/*\" { capabilities = [\"create\", \"read\"] }"}`

// requests have PASSWORD where a secret value goes.
var requests = []request{
	{"root", "POST", "secret/data/app/db", `{"data": {"password": "PASSWORD"}}`},
	{"root", "POST", "secret/data/app/db", `{"data": {"password": "PASSWORD"}}`},
	{"root", "POST", "secret/data/app/db", `{"data": {"password": "PASSWORD"}, "options": {"cas": 1}}`},
	{"root", "GET", "secret/data/app/db", ``},
	{"root", "GET", "secret/data/app/none", ``},
	{"root", "PATCH", "secret/data/app/db", `{"data": {"user": "app"}}`},
	{"root", "LIST", "secret/metadata/app", ``},
	{"root", "GET", "secret/metadata/app/db", ``},
	{"root", "DELETE", "secret/data/app/db", ``},
	{"root", "POST", "secret/undelete/app/db", `{"versions": [3]}`},
	{"root", "POST", "sys/mounts/plain", `{"type": "kv"}`},
	{"root", "POST", "plain/a", `{"password": "PASSWORD"}`},
	{"root", "GET", "plain/a", ``},
	{"root", "DELETE", "plain/a", ``},
	{"root", "GET", "sys/mounts", ``},
	{"root", "PUT", "sys/policies/acl/app", policy},
	{"root", "GET", "sys/policy/app", ``},
	{"root", "POST", "auth/token/create", `{"policies": ["app"], "meta": {"team": "billing"}}`},
	{"last", "GET", "secret/data/app/db", ``},
	{"last", "POST", "secret/data/app/new", `{"data": {"password": "PASSWORD"}}`},
	{"last", "POST", "secret/data/app/new", `{"data": {"password": "PASSWORD"}}`},
	{"last", "GET", "secret/data/other", ``},
	{"last", "GET", "auth/token/lookup-self", ``},
	{"wrong", "GET", "secret/data/app/db", ``},
	{"root", "POST", "sys/auth/userpass", `{"type": "userpass"}`},
	{"root", "POST", "auth/userpass/users/alice", `{"password": "PASSWORD", "token_policies": "app"}`},
	{"", "POST", "auth/userpass/login/alice", `{"password": "not PASSWORD"}`},
	{"", "POST", "auth/userpass/login/alice", `{"password": "PASSWORD"}`},
	{"last", "GET", "secret/data/app/db", ``},
	{"last", "POST", "auth/token/revoke-self", ``},
}

// send makes all requests, and returns the secret values that they had.
func send(t *testing.T, web *http.Client, address, root string, all []request) (secrets []string) {
	password, tokens := randpass.New(), map[string]string{"root": root, "wrong": rand.Text()}
	secrets = []string{password, tokens["wrong"]}
	for _, r := range all {
		caller := harness.Caller{URL: address, Token: tokens[r.who], HTTP: web}
		response, err := caller.Try(t.Context(), r.method, r.path, []byte(strings.ReplaceAll(r.body, "PASSWORD", password)))
		if response.Status == 0 {
			t.Fatal(err)
		}
		if token, _ := response.Fields()["client_token"].(string); token != "" {
			tokens["last"], secrets = token, append(secrets, token)
		}
	}
	return secrets
}

// flatten returns the objects and values of a JSON object by their dotted names.
func flatten(t *testing.T, text string) map[string]any {
	var root any
	must(0, json.Unmarshal([]byte(text), &root))(t)
	all := map[string]any{}
	var add func(name string, value any)
	add = func(name string, value any) {
		if list, ok := value.([]any); ok && len(list) > 0 {
			if _, objects := list[0].(map[string]any); objects {
				value = list[0]
			}
		}
		object, _ := value.(map[string]any)
		for key, inner := range object {
			all[name+key] = inner
			add(name+key+".", inner)
		}
	}
	add("", root)
	return all
}

// entriesOf waits for the entries of all requests in the file of an audit device.
func entriesOf(t *testing.T, file string) (entries []map[string]any) {
	testwait.Eventually(t, func() error {
		text, err := os.ReadFile(file)
		entries = nil
		for line := range strings.Lines(string(text[:strings.LastIndexByte(string(text), '\n')+1])) {
			if e := flatten(t, line); e["conclave.kind"] != "event" && (entries != nil || e["request.path"] == requests[0].path) {
				entries = append(entries, e)
			}
		}
		if err == nil && len(entries) < 2*len(requests) {
			err = fmt.Errorf("%s has %d entries", file, len(entries))
		}
		return err
	})
	return entries[:2*len(requests)]
}

var (
	sameValue = strings.Fields(`type request.operation request.path request.mount_point request.mount_type request.mount_class request.namespace.id
		auth.policy_results.allowed auth.token_type`)
	sameType = strings.Fields(`time error auth.display_name auth.entity_id auth.policies auth.token_policies auth.accessor auth.metadata
		request.id request.remote_address request.remote_port response.auth response.auth.accessor response.auth.policies`)
	// Conclave hashes a secret as a whole, and leaves out the other data of a response.
	sameTypeIfPresent = []string{"request.data", "response.data"}
)

func TestAuditDevicesAsInVault(t *testing.T) {
	t.Parallel()
	vault, program, c := harness.StartDevVault(t), harness.VaultProgram(t), clienttest.Start(t, 1)
	authority := filepath.Join(t.TempDir(), "ca.pem")
	writeFile(t, authority, string(c.Config.CA))
	env := append(slices.Clone(vault.Env), "VAULT_ADDR="+c.Vault[0], "VAULT_TOKEN="+c.RootToken, "VAULT_CACERT="+authority)
	theirs, ours := filepath.Join(t.TempDir(), "audit.log"), filepath.Join(c.Dir, "audit-sinks", "audit.log")

	run(t, "", "", vault.Env, program, "audit", "enable", "file", "file_path="+theirs)
	run(t, "", "", env, program, "audit", "enable", "file", "file_path="+ours)
	run(t, "", "", env, program, "audit", "enable", "-path=nowhere", "file", "file_path=discard")
	send(t, http.DefaultClient, vault.Address, vault.Token, requests)
	send(t, harness.HTTPS(t, string(c.Config.CA)), c.Vault[0], c.RootToken, requests)

	want := entriesOf(t, theirs)
	for i, got := range entriesOf(t, ours) {
		differs := func(name string) {
			t.Errorf("%s of %v: %s is %#v, and in Vault %#v", got["type"], requests[i/2], name, got[name], want[i][name])
		}
		for _, name := range sameValue {
			if got[name] != want[i][name] && want[i][name] != nil {
				differs(name)
			}
		}
		for _, name := range slices.Concat(sameType, sameTypeIfPresent) {
			// Conclave also identifies a root token and the entity of every caller.
			extra := want[i][name] == nil && name != "error"
			if fmt.Sprintf("%T", got[name]) != fmt.Sprintf("%T", want[i][name]) && !extra && (got[name] != nil || !slices.Contains(sameTypeIfPresent, name)) {
				differs(name)
			}
		}
		denied := func(e map[string]any) bool {
			return strings.Contains(fmt.Sprint(cmp.Or(e["error"], "")), "permission denied")
		}
		if denied(got) != denied(want[i]) {
			differs("error")
		}
	}

	if list := run(t, "", "", env, program, "audit", "list", "-detailed"); !strings.Contains(list, "file_path="+ours) || !strings.Contains(list, "nowhere/") {
		t.Errorf("vault audit list prints\n%s", list)
	}
	run(t, "", "", env, program, "audit", "disable", "file/")
	if list := run(t, "", "", env, program, "audit", "list", "-detailed"); strings.Contains(list, ours) {
		t.Errorf("after vault audit disable, the list is\n%s", list)
	}
}
