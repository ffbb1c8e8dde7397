package vaulthttp_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/auth/approle"
	awsauth "github.com/conclave-secrets/conclave/auth/aws"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/auth/kubernetes"
	ldapauth "github.com/conclave-secrets/conclave/auth/ldap"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/engine/ldap"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/pki/acme"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/engine/totp"
	"github.com/conclave-secrets/conclave/engine/transit"
)

var methodOf = map[engine.Verb]string{engine.Read: "GET", engine.List: "LIST", engine.Scan: "SCAN", engine.Write: "POST", engine.Patch: "PATCH", engine.Delete: "DELETE"}

// probe is a request to an endpoint.
type probe struct {
	verb engine.Verb
	path string
	// own is the path of the route if the endpoint is an alias with another path.
	own string
	// public endpoints need no policy.
	public bool
}

var placeholders = strings.NewReplacer("acme/*", "acme/directory", "*", "some", "+", "some")

// builtInProbes reads the list of routes that a test of core keeps complete.
func builtInProbes(t *testing.T) (all []probe) {
	text, err := os.ReadFile("../../core/testdata/routes.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(placeholders.Replace(strings.TrimSpace(string(text))), "\n")
	public := map[string]bool{}
	for _, line := range lines {
		flags := strings.Split(line, ", ")
		public[flags[0]] = public[flags[0]] || slices.Contains(flags, "anonymous") || slices.Contains(flags, "open")
	}
	for _, line := range lines {
		if strings.Contains(line, " before ") {
			continue
		}
		line, route, _ := strings.Cut(strings.ReplaceAll(line, "missing is ", ""), " is ")
		name, _, _ := strings.Cut(line, ", ")
		verb, path, _ := strings.Cut(name, " ")
		p := probe{verb: engine.Verb(verb), path: path, public: public[cmp.Or(route, name)]}
		if _, own, _ := strings.Cut(route, " "); own != path {
			p.own = own
		}
		all = append(all, p)
	}
	return all
}

// mountedProbes mounts every engine and auth method.
func mountedProbes(root *user) (all []probe) {
	for path, e := range map[string]engine.Engine{
		"pki":     acme.Extend(pki.Engine()),
		"transit": transit.Engine(),
		"ldap":    ldap.Engine(), "auth/ldap": ldapauth.Engine(),
		"aws": aws.Engine(), "auth/aws": awsauth.Engine(),
		"ssh":    ssh.Engine(),
		"secret": kv.Engine(), "kv": kv1.Engine(), "database": database.Engine(), "totp": totp.Engine(), "auth/approle": approle.Engine(), "auth/cert": cert.Engine(),
		"auth/jwt": jwt.Engine(), "auth/kubernetes": kubernetes.Engine(), "auth/userpass": userpass.Engine(),
	} {
		if strings.HasPrefix(path, "auth/") {
			root.succeeds("POST", "sys/"+path, map[string]any{"type": e.Type})
		} else if path != "secret" {
			root.succeeds("POST", "sys/mounts/"+path, map[string]any{"type": e.Type})
		}
		for _, r := range e.Routes {
			for _, s := range append([]engine.Spelling{{Pattern: r.Pattern}}, r.Vault.Also...) {
				all = append(all, probe{verb: cmp.Or(s.Verb, r.Verb), path: path + "/" + placeholders.Replace(s.Pattern), public: r.Anonymous || r.Open})
			}
		}
	}
	return all
}

func (u *user) succeeds(method, path string, in map[string]any) map[string]any {
	u.t.Helper()
	body, _ := json.Marshal(in)
	status, answer := u.do(method, path, string(body))
	if status/100 != 2 {
		u.t.Fatalf("%s %s: %d %v", method, path, status, answer)
	}
	return answer
}

// prober has a token with one policy, which it rewrites.
type prober struct {
	root            *user
	token, accessor string
}

func newProber(t *testing.T, nodes int) *prober {
	c := clienttest.Start(t, nodes)
	root := newUser(t, c, c.RootToken)
	made := root.succeeds("POST", "auth/token/create", map[string]any{"policies": []string{"probe"}, "no_default_policy": true})
	return &prober{root, at(made, "auth.client_token"), at(made, "auth.accessor")}
}

func rule(path string, capabilities ...string) string {
	return fmt.Sprintf("path %q { capabilities = [\"%s\"] }\n", path, strings.Join(capabilities, `", "`))
}

var everything = rule("*", "create", "read", "update", "patch", "delete", "list", "scan", "sudo")

// expect checks what a policy decides at every node, and that sys/capabilities says the same. For
// an alias, sys/policies/why must agree too.
func (r *prober) expect(p probe, allowed bool, policy string) {
	t := r.root.t
	t.Helper()
	r.root.succeeds("POST", "sys/policies/acl/probe", map[string]any{"policy": policy})
	for _, node := range r.root.nodes {
		if status, text := r.send(node, p); allowed == deniedByPolicy(status, text) {
			t.Errorf("%s %s%s answers %d %.200q under\n%s", p.verb, node, p.path, status, text, policy)
		}
	}
	capability := access.CapabilityOf(p.verb).String()
	said := at(r.root.succeeds("POST", "sys/capabilities", map[string]any{"token": r.token, "path": p.path}), "capabilities")
	if strings.Contains(said, capability) != allowed {
		t.Errorf("%s %s: the capabilities are %s under\n%s", p.verb, p.path, said, policy)
	}
	if p.own == "" {
		return
	}
	why := r.root.succeeds("GET", "sys/policies/why?accessor="+r.accessor+"&capability="+capability+"&path="+p.path, nil)
	if (at(why, "data.allowed") == "true") != allowed {
		t.Errorf("%s %s: the explanation is %v under\n%s", p.verb, p.path, why["data"], policy)
	}
}

// deniedByPolicy tells a policy's denial from those that an endpoint has of its own.
func deniedByPolicy(status int, text string) bool {
	return status == http.StatusForbidden && (strings.Contains(text, "conclave policy why") || strings.Contains(text, "(policy probe, line"))
}

// send sends a body that does not parse, so that an authorized write changes nothing.
func (r *prober) send(node string, p probe) (int, string) {
	t := r.root.t
	request, err := http.NewRequestWithContext(t.Context(), methodOf[p.verb], node+p.path, strings.NewReader("["))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Vault-Token", r.token)
	request.Header.Set("Content-Type", "application/merge-patch+json")
	if p.path == "sys/wrapping/wrap" {
		request.Header.Set("X-Vault-Wrap-TTL", "60")
	}
	answer, err := r.root.http.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}

func (p probe) allow(path string) string {
	if p.verb == engine.Write {
		return rule(path, "create", "update", "sudo")
	}
	return rule(path, access.CapabilityOf(p.verb).String(), "sudo")
}

// Rules for an alias such as sys/storage/raft/snapshot had no effect, because the request was
// authorized under the name of its route alone.
func TestPoliciesApplyToTheRequestedPathOfEveryEndpoint(t *testing.T) {
	t.Parallel()
	r := newProber(t, 1)
	all := append(builtInProbes(t), mountedProbes(r.root)...)
	edge := []string{"/sys/health", "/sys/seal-status", "/sys/leader", "/sys/init", "/sys/unseal"} // these reach no route and take no token
	for _, p := range all {
		if !p.public && !slices.Contains(edge, "/"+p.path) {
			r.expect(p, true, p.allow(p.path))
			r.expect(p, false, everything+rule(p.path, "deny"))
		}
	}
	for _, e := range endpoints(t) {
		method := writes(e.method)
		if strings.HasSuffix(e.path, "?list=true") {
			method = "LIST"
		}
		walked := func(p probe) bool {
			return methodOf[p.verb] == method && (e.pattern.MatchString("/"+p.path) || strings.HasSuffix(p.path, "/some") && strings.HasPrefix(e.path+"/", "/"+strings.TrimSuffix(p.path, "some")))
		}
		if (e.verdict == "same" || e.verdict == "differs") && !slices.Contains(edge, e.path) && !slices.ContainsFunc(all, walked) {
			t.Errorf("%s %s is served, and this test has not requested it", e.method, e.path)
		}
	}
}

func TestPoliciesApplyToBothNamesAtEveryNode(t *testing.T) {
	t.Parallel()
	r := newProber(t, 3)
	for _, p := range builtInProbes(t) {
		if p.own == "" || p.public || p.path == "sys/policy" { // that one has its own case below
			continue
		}
		own := p.own
		if !strings.HasSuffix(p.path, "/some") && !strings.Contains(p.path, "/some/") {
			own = strings.TrimSuffix(own, "/some")
		}
		r.expect(p, true, p.allow(own))
		r.expect(p, false, p.allow(own)+rule(p.path, "deny"))
		r.expect(p, false, p.allow(p.path)+rule(own, "deny"))
	}
	r.expect(probe{verb: engine.Read, path: "sys/policy"}, true, rule("sys/policies/acl", "list"))
	r.expect(probe{verb: engine.Write, path: "sys/policy/Admin"}, false, everything+rule("sys/policy/admin", "deny"))
	r.expect(probe{verb: engine.Write, path: "sys/policy/admin"}, false, everything+rule("sys/policies/acl/admin", "read"))
	r.expect(probe{verb: engine.Write, path: "sys/policy/admin"}, false, rule("sys/policy/*", "create", "update")+rule("sys/policies/acl/admin", "read"))
	r.expect(probe{verb: engine.Read, path: "sys/policy/Admin"}, false, everything+rule("sys/policy/Admin", "deny"))
	r.expect(probe{verb: engine.Read, path: "sys/policy/Admin"}, true, rule("sys/policy/admin", "read"))
	for _, path := range []string{"sys/storage/raft/snapshot", "sys/storage/raft/snapshot-force"} {
		r.expect(probe{verb: engine.Write, path: path}, false, everything+rule("sys/storage/*", "update", "sudo")+rule("sys/snapshot/restore", "deny"))
	}

	save := probe{verb: engine.Read, path: "sys/storage/raft/snapshot"}
	r.expect(save, true, rule(save.path, "read")) // the usual policy of a backup job
	r.expect(save, false, rule("sys/*", "read"))
	r.expect(save, false, rule("sys/*", "read", "sudo")+rule("sys/storage/raft/*", "deny"))

	r.root.succeeds("POST", "sys/namespaces/team", map[string]any{})
	inTeam := probe{verb: engine.Write, path: "team/sys/policy/app"}
	r.expect(inTeam, true, inTeam.allow(inTeam.path))
	r.expect(inTeam, false, everything+rule(inTeam.path, "deny"))
	r.expect(inTeam, false, inTeam.allow("sys/policy/app"))
}
