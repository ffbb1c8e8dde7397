//go:build accept && linux

package lost

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type fields = map[string]any

// world is the cluster that serves at the moment, as its operator.
type world struct {
	*testing.T
	*client.Client
	cluster *harness.Cluster
	redis   *dbtest.Server
	names   int
	// repairs check that the advice of a note works.
	repairs []func()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (w *world) try(k *client.Client, verb, path string, in any) (out fields, err error) {
	text, err := k.Call(w.Context(), verb, path, in)
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &out)
	}
	return out, err
}

func (w *world) do(verb, path string, in any) fields {
	w.Helper()
	out, err := w.try(w.Client, verb, path, in)
	if err != nil {
		w.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

func (w *world) write(path string, in any) fields { w.Helper(); return w.do("write", path, in) }

func (w *world) name() string {
	w.names++
	return fmt.Sprintf("name%d", w.names)
}

// caller is a token, a certificate with its key, or nobody.
type caller struct{ token, certificate, key string }

func (w *world) as(who caller, verb, path string, in any) (fields, error) {
	config := w.cluster.Config()
	config.Token, config.Certificate, config.Key = who.token, nil, nil
	if who.key != "" {
		config.Certificate, config.Key = []byte(who.certificate), []byte(who.key)
	}
	k, err := client.New(config)
	check(w.T, err)
	defer k.Close()
	return w.try(k, verb, path, in)
}

// request returns a function that sends a request to the cluster that serves by then.
func (w *world) request(who caller, verb, path string, in any) func() error {
	return func() error { _, err := w.as(who, verb, path, in); return err }
}

func (w *world) operator(verb, path string, in any) func() error {
	return func() error { _, err := w.try(w.Client, verb, path, in); return err }
}

func (w *world) command(args ...string) func() error {
	return func() error { _, err := w.cluster.Try("", args...); return err }
}

func (w *world) reads(who caller) func() error {
	return w.request(who, "read", "secret/data/plain", nil)
}

func (w *world) token(path string) (who caller, accessor any) {
	out := w.write(path, fields{"policies": []string{"reader"}, "no_parent": true})
	return caller{token: out["client_token"].(string)}, out["accessor"]
}

// user returns the name of a new user, and a login.
func (w *world) user() (string, func() error) {
	name, password := w.name(), fields{"password": rand.Text()}
	w.write("auth/userpass/users/"+name, password)
	return name, w.request(caller{}, "write", "auth/userpass/login/"+name, password)
}

// team returns the name of a new team and of its admin, and a check of that role.
func (w *world) team() (string, func() error) {
	name, _ := w.user()
	other, _ := w.user() // the last admin cannot be removed
	w.write("sys/teams/"+name, fields{"environments": []string{"dev"}, "admins": []string{"userpass:" + name, "userpass:" + other}})
	return name, func() error {
		if err := w.operator("read", "sys/teams/"+name, nil)(); err != nil {
			return err
		}
		if strings.Count(fmt.Sprint(w.do("read", "sys/teams/"+name, nil)["members"]), "role:admin") < 2 {
			return errors.New("the team has lost an admin")
		}
		return nil
	}
}

func (w *world) secretID(role string) (secret fields, login func() error) {
	secret = w.write("auth/approle/role/"+role+"/secret-id", nil)
	id := w.do("read", "auth/approle/role/"+role+"/role-id", nil)["role_id"]
	return secret, w.request(caller{}, "write", "auth/approle/login", fields{"role_id": id, "secret_id": secret["secret_id"]})
}

func (w *world) appRole() string {
	name := w.name()
	w.write("auth/approle/role/"+name, fields{"token_policies": "reader"})
	return name
}

// lease returns a lease of a role of its own. The account is deleted at the first revocation, so
// what can come back is the lease.
func (w *world) lease(holder caller) (id string, exists func() error) {
	role := w.name()
	w.write("database/roles/"+role, fields{"db_name": "cache", "creation_statements": `["+@read"]`})
	check(w.T, w.request(holder, "read", "database/creds/"+role, nil)())
	id = fmt.Sprint("database/creds/", role, "/", w.do("list", "sys/leases/lookup/database/creds/"+role, nil)["keys"].([]any)[0])
	return id, w.operator("write", "sys/leases/renew", fields{"lease_id": id})
}

func (w *world) identityIn(dir string) (who caller, serial string) {
	var text []byte
	files, _ := filepath.Glob(filepath.Join(dir, "client.*"))
	for _, file := range files {
		part, _ := os.ReadFile(file)
		text = append(text, part...)
	}
	pair, err := tls.X509KeyPair(text, text)
	check(w.T, err)
	return caller{certificate: string(text), key: string(text)}, ca.Serial(pair.Leaf)
}

func (w *world) certificate(name string, flags ...string) (dir string) {
	dir = filepath.Join(w.cluster.Dir, "certificates", name)
	w.cluster.Run("", append([]string{"operator", "cert", "issue", name, "--out", dir}, flags...)...)
	return dir
}

var approvers = []string{"alice", "bob"}

func (w *world) contextOf(name string) string { return filepath.Join(w.cluster.Dir, name+".json") }

// order puts a break-glass order in force.
func (w *world) order(incident, actions string, selector ...string) error {
	for i, args := range [][]string{append([]string{"breakglass", "order", "--do", actions, "--incident", incident, "--reason", "test"}, selector...), {"approval", "approve", "--kind", "breakglass", incident}} {
		w.cluster.Run("", slices.Concat(args, []string{"--yes", "--context", w.contextOf(approvers[i])})...)
	}
	testwait.Within(w.T, time.Minute, func() error {
		if status := w.cluster.Run("", "breakglass", "status", incident, "-o", "json"); !regexp.MustCompile(`"state":\s*"(done|residual)"`).MatchString(status) {
			return errors.New(status)
		}
		return nil
	})
	return nil
}

func (w *world) setUp() {
	for _, kind := range []string{"aws", "database", "ldap", "pki", "ssh", "totp", "transit", "kv-v1"} {
		w.cluster.Run("", "secrets", "enable", kind, "--path", kind)
	}
	for _, kind := range []string{"approle", "aws", "cert", "jwt", "kubernetes", "ldap", "userpass"} {
		w.write("sys/auth/"+kind, fields{"type": kind})
	}
	w.write("secret/data/plain", fields{"data": fields{"k": "v"}})
	w.write("sys/policies/acl/reader", fields{"policy": `path "secret/data/plain" { capabilities = ["read"] }
path "database/creds/*" { capabilities = ["read"] }`})
	w.write("database/config/cache", fields{"plugin_name": "redis", "host": w.redis.Host, "port": w.redis.Port, "username": w.redis.User, "password": w.redis.Password, "allowed_roles": "*"})
	w.write("pki/root/generate/internal", fields{"common_name": "CA", "key_type": "ec"})
	w.write("pki/roles/any", fields{"allow_any_name": true, "key_type": "ec", "ttl": "1h"})
	for _, name := range approvers {
		dir := w.certificate(name, "--operator")
		w.cluster.Run("", "login", "--context", w.contextOf(name), "--addr", strings.Join(w.cluster.Config().Addresses, ","),
			"--ca", dir+"/ca.crt", "--cert", dir+"/client.crt", "--key", dir+"/client.key")
	}
	w.cluster.Run("", "breakglass", "setup", "--approvers", "alice,bob", "--threshold", "2")
}
