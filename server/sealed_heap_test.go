//go:build linux

package server_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// canaries are texts that exist nowhere else, by what they are used for.
type canaries map[string]string

const (
	// mark begins all of them but tokens, and randomness comes after it.
	mark       = "canary"
	randomness = 26
	// several texts of a kind go into one call, where that is possible.
	several = 10
)

func (c canaries) new(kind string) string {
	text := mark + strings.ToLower(rand.Text()[:randomness])
	c[text] = kind
	return text
}

// in counts the texts in a dump of a node's memory by their kinds.
func (c canaries) in(t *testing.T, node *alone, dump, path string) map[string]int {
	t.Helper()
	node.do(dump + " " + path)
	memory, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for _, after := range bytes.Split(memory, []byte(mark))[1:] {
		text := mark + string(after[:min(len(after), randomness)])
		found[text] = c[text] != ""
	}
	kinds := map[string]int{}
	for text, kind := range c {
		if found[text] || kind == "token" && bytes.Contains(memory, []byte(text)) {
			kinds[kind]++
		}
	}
	return kinds
}

// The memory of a sealed node has nothing of what the node served. The buffers of the audit log
// kept the last records, with their paths, and the list of who had called lately kept their names.
func TestSealedNodeForgetsWhatItServed(t *testing.T) {
	if text := os.Getenv(nodeAlone); text != "" {
		runAlone(t, text)
		return
	}
	cfg, node := startAlone(t)
	config, secrets := initialise(t, cfg)
	operator := clienttest.Connect(t, config)
	unseal(t, operator, secrets)
	testwait.Eventually(t, func() error {
		_, err := operator.Call(t.Context(), "read", "sys/mounts", nil)
		return err
	})
	if _, err := operator.Call(t.Context(), "write", "sys/auth/userpass", map[string]any{"type": "userpass"}); err != nil {
		t.Fatal(err)
	}
	planted, path := canaries{}, filepath.Join(t.TempDir(), "heap")
	for range 5 {
		plant(t, operator, config, planted)
	}
	cached := planted.in(t, node, "dump", path)
	if len(cached) < 8 {
		t.Errorf("the caches of an open node have texts of these kinds alone: %v", cached)
	}
	// Secrets, tokens and passwords are in no cache, so the dump shows them only as garbage.
	node.do("hoard")
	plant(t, operator, config, planted)
	if used := planted.in(t, node, "dump-hoard", path); len(used) != 13 {
		t.Errorf("the memory of an open node has texts of these kinds alone: %v", used)
	}
	seal(t, operator)
	if err := operator.Close(); err != nil { // the buffers of its connection have what it has sent
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		if left := planted.in(t, node, "dump", path); len(left) > 0 {
			return fmt.Errorf("a sealed node has texts of these kinds in memory: %v", left)
		}
		return nil
	})
	t.Logf("Of %d texts, the caches of an open node have %v.", len(planted), cached)
}

// plant has the node serve a text of each kind, so that its caches have them.
func plant(t *testing.T, operator *client.Client, config client.Config, c canaries) {
	t.Helper()
	call := func(by *client.Client, verb, path string, input map[string]any) {
		t.Helper()
		if _, err := by.Call(t.Context(), verb, path, input); err != nil {
			t.Fatalf("%s %s: %v", verb, path, err)
		}
	}
	fields := func(kind string) map[string]string {
		out := map[string]string{}
		for i := range several {
			out[fmt.Sprint("field", i)] = c.new(kind)
		}
		return out
	}
	write := func(path string, input map[string]any) { t.Helper(); call(operator, "write", path, input) }

	mount, secret, policy, user := c.new("mount"), c.new("path of a secret"), c.new("policy"), c.new("user")
	write("sys/mounts/"+mount, map[string]any{"type": "kv"})
	write(mount+"/data/"+secret, map[string]any{"data": fields("secret")})
	write(mount+"/metadata/"+secret, map[string]any{"custom_metadata": fields("metadata")})
	rules := fmt.Sprintf(`path "%s/data/*" { capabilities = ["read"] }`, mount)
	for range several {
		rules += fmt.Sprintf(` path "%s/data/x" { capabilities = ["read"] }`, c.new("path in a policy"))
	}
	write("sys/policies/acl/"+policy, map[string]any{"policy": rules})
	generator := c.new("password policy")
	write("sys/policies/password/"+generator, map[string]any{"policy": `length = 20 rule "charset" { charset = "abcdefghij" }`})
	call(operator, "read", "sys/policies/password/"+generator+"/generate", nil)
	write("sys/namespaces/"+c.new("namespace"), nil)

	entity, group := c.new("entity"), c.new("group")
	write("identity/entity", map[string]any{"name": entity, "policies": []string{policy}})
	write("identity/group", map[string]any{"name": group, "policies": []string{policy}})
	for _, path := range []string{mount + "/metadata/" + secret, "sys/policies/acl/" + policy, "identity/entity/name/" + entity, "identity/group/name/" + group} {
		call(operator, "read", path, nil)
	}

	password := c.new("password")
	write("auth/userpass/users/"+user, map[string]any{"password": password, "token_policies": []string{policy}})
	config.Certificate, config.Key = nil, nil
	person := clienttest.Connect(t, config)
	if err := person.Login(t.Context(), "auth/userpass/login/"+user, map[string]any{"password": password}); err != nil {
		t.Fatal(err)
	}
	token, err := operator.Auth().CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{policy}, NoParent: true})
	if err != nil {
		t.Fatal(err)
	}
	config.Token = token.Token
	c[config.Token] = "token"
	for _, caller := range []*client.Client{person, clienttest.Connect(t, config)} {
		call(caller, "read", mount+"/data/"+secret, nil)
		if err := caller.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
