//go:build accept && linux

package lost

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// route is a line of the route table.
type route struct {
	mount, pattern, verb, access string
	repeated                     bool
	// object is the name that stands for each wildcard.
	object string
}

func (r route) String() string { return r.verb + " " + r.mount + "/" + r.pattern }

func (r route) path() string {
	return r.mount + "/" + strings.NewReplacer("+", r.object, "*", r.object).Replace(r.pattern)
}

// otherRoutes returns the changing routes that have no withdrawal of their own.
func otherRoutes(t *testing.T) (all []route) {
	text, err := os.ReadFile(filepath.Join(harness.Root(), "server/testdata/changes.tsv"))
	check(t, err)
	for i, line := range strings.Split(strings.TrimSpace(string(text)), "\n")[1:] {
		f := strings.Split(line, "\t")
		switch r := (route{f[0], f[1], f[2], f[3], f[4] == "true", fmt.Sprintf("9%011d", i)}); {
		case withdrawals[r.String()] != nil:
		case r.repeated:
			t.Errorf("%s is repeated, and needs an entry in withdrawals", r)
		default:
			all = append(all, r)
		}
	}
	return all
}

// create makes the object of a route where a replay says nothing about missing ones. It returns
// false if that takes another system.
func (w *world) create(r route) bool {
	for prefix, in := range map[string]fields{
		"auth/approle/role/": {}, "auth/token/roles/": {}, "auth/ldap/groups/": {}, "auth/ldap/users/": {}, "auth/ldap/accounts/": nil,
		"auth/aws/role/":        {"bound_iam_principal_arn": "arn:aws:iam::123456789012:role/a", "resolve_aws_unique_ids": false},
		"auth/aws/config/sts/":  {"sts_role": "arn:aws:iam::" + r.object + ":role/a"},
		"auth/cert/certs/":      {"certificate": testca.New(w.T, "other").PEM(), "allowed_common_names": "a"},
		"auth/jwt/role/":        {"role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "bound_audiences": "a"},
		"auth/kubernetes/role/": {"bound_service_account_names": "a", "bound_service_account_namespaces": "a", "audience": "a"},
		"auth/userpass/users/":  {"password": rand.Text()},
		"identity/entity/name/": {}, "identity/oidc/key/": {"algorithm": "ES256"}, "identity/oidc/role/": {"key": "shared"},
		"sys/auth/": {"type": "approle"},
	} {
		if strings.HasPrefix(strings.Replace(r.path(), "entity/id/", "entity/name/", 1), prefix) {
			if in != nil {
				w.write(prefix+r.object, in)
			}
			return in != nil
		}
	}
	return true
}

// logOf writes the audit log of a node that has served a request to each route. Most of them cannot
// succeed together in one cluster, or without ceremonies and other systems.
func (w *world) logOf(routes []route, cluster string, at time.Time) string {
	dir := w.TempDir()
	log, err := audit.Open(audit.Options{Dir: dir, Node: "generated", Cluster: cluster})
	check(w.T, err)
	for _, r := range routes {
		request := audit.Record{Time: at, Kind: audit.Request, ID: r.object, Verb: r.verb, Path: r.path(), MountType: r.mount, Decision: "allowed"}
		response := request
		response.Kind = audit.Response // both lack the field access, like those of 0.3.0
		_, err := log.Append(&request, &response)
		check(w.T, err)
	}
	check(w.T, log.Close())
	return dir
}

func TestWithdrawalsSurviveLostWrites(t *testing.T) {
	for name, way := range ways {
		if name == "rollback" || !testsize.Short() {
			t.Run(name, func(t *testing.T) { t.Parallel(); loseWithdrawals(t, strings.TrimSuffix(name, "-from-snapshot"), way) })
		}
	}
}

func loseWithdrawals(t *testing.T, cause string, way way) {
	c, save, lose := way(t)
	w := &world{T: t, Client: c.Client(), cluster: c, redis: dbtest.Redis(t)}
	w.setUp()
	w.write("identity/oidc/key/shared", fields{"algorithm": "ES256"})
	w.write("auth/aws/config/client", fields{"iam_server_id_header_value": "a"})
	routes := slices.DeleteFunc(otherRoutes(t), func(r route) bool { return !w.create(r) })
	names, uses, withdraws := slices.Sorted(maps.Keys(withdrawals)), map[string]func() error{}, map[string]func() error{}
	for _, name := range names {
		uses[name], withdraws[name] = withdrawals[name](w)
	}
	w.cluster.Run("", "app", "create", "sales/kept", "--env", "prod", "--identity", "approle")
	w.write("transit/keys/rotated", nil)
	blocked, blockedLogin := w.user()
	check(t, errors.Join(blockedLogin(), w.order("INC-0", "disable", "alias="+blocked)))
	bystander, login := w.user() // the last write that survives
	save()

	for _, name := range names {
		if err := cmp.Or(uses[name](), withdraws[name]()); err != nil || uses[name]() == nil {
			t.Fatalf("%s withdraws nothing: %v", name, err)
		}
	}
	w.cluster.Run("", "app", "remove", "kept", "--dry-run")
	if w.operator("write", "auth/userpass/users/"+bystander, fields{"token_type": "wrong"})() == nil {
		t.Fatal("an invalid change succeeds")
	}
	w.write("secret/data/neutral", fields{"data": fields{"k": "v"}})
	w.write("sys/policies/acl/narrowed", fields{"policy": `path "a" { capabilities = ["deny"] }`})
	w.write("transit/keys/rotated/rotate", nil)
	lostAt := time.Now()
	next, logs := lose()
	w.cluster, w.Client = next, next.Client()

	loss, err := w.LostWrites(t.Context())
	if err != nil || loss.Cause != cause || loss.Since == nil || !loss.Since.AsTime().Before(lostAt) {
		t.Fatalf("the loss: %v, %v", loss, err)
	}
	notes := func() string { return fmt.Sprintf("%q", w.do("read", "sys/hold", nil)["notes"]) }
	if !strings.Contains(notes(), span.Date(loss.Since.AsTime())) || login() == nil {
		t.Errorf("the cluster is not held, or does not name the lost period: %s", notes())
	}
	if held, err := w.HeldMounts(t.Context()); logs != nil && len(held.GetMounts()) != 2 {
		t.Errorf("mounts publish lists that lack revocations: %v, %v", held, err)
	}
	complete := false
	replay := func(logs ...string) {
		args := []string{"operator", "lost-writes", "replay", "--yes", "--complete=" + strconv.FormatBool(complete)}
		for _, log := range logs {
			args = append(args, "--audit", log)
		}
		if out, err := next.Try("", args...); err != nil && logs != nil {
			t.Errorf("%v\n%s", err, out)
		}
	}
	replay(logs...)
	if held, err := w.HeldMounts(t.Context()); logs != nil && len(held.GetMounts()) != 2 {
		t.Errorf("mounts publish although the logs may be early copies: %v, %v", held, err)
	}
	complete = true
	replay(logs[:min(len(logs), 1)]...) // the cluster remembers the others
	said := notes()
	for text, want := range map[string]bool{"acl/narrowed": true, "INC-1": true, "neutral": false, "kept": false, "login": false, "NOT": false, "not replayed": false} {
		if strings.Contains(said, text) != want {
			t.Errorf("the notes should name %q: %t\n%s", text, want, said)
		}
	}
	replay(w.logOf(routes, loss.Cluster, lostAt))
	said = notes()
	for _, r := range routes {
		mention := r.object
		if !strings.Contains(r.path(), mention) {
			mention = `[ "]` + regexp.QuoteMeta(strings.TrimSuffix(r.path(), "key/rotate")) + `(key was rotated|[ "])`
		}
		notRestored := cause == "restore" && strings.HasPrefix(r.path(), "sys/leases/")
		if regexp.MustCompile(mention).MatchString(said) != (r.access == "withdraws" || r.access == "either") && !notRestored {
			t.Errorf("%s is %s, which the notes contradict", r, r.access)
		}
	}

	next.Run("", "operator", "confirm", "--yes")
	for _, name := range names {
		if uses[name]() == nil {
			t.Errorf("%s is undone", name)
		}
	}
	if blockedLogin() == nil {
		t.Error("a user logs in whom an earlier order has disabled")
	}
	check(t, errors.Join(login(), w.command("app", "show", "kept")()))
	w.write("transit/keys/rotated/rotate", nil)
	if strings.Contains(w.write("transit/encrypt/rotated", fields{"plaintext": "eA=="})["ciphertext"].(string), ":v2:") {
		t.Error("a lost key version's number is used again")
	}
	for _, repair := range w.repairs {
		repair()
	}
	w.write("transit/keys/key/config", fields{"disabled": false})
	if replay(logs...); uses["write transit/keys/+/config, disabling"]() != nil {
		t.Error("a second replay undoes a repair")
	}
	if gaps, _ := w.do("read", "sys/audit-search/secret/neutral", nil)["gaps"].([]any); len(gaps) == 0 {
		t.Error("a search does not name the audit logs that it lacks")
	}
}
