package clienttest_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// approving is a cluster in which alice needs the approval of bob for everything in secret/.
type approving struct {
	*testing.T
	operator, bob *client.Client
	// alice has a client for each running node.
	alice []*client.Client
}

func (a *approving) call(c *client.Client, verb, path string, input any) json.RawMessage {
	a.Helper()
	out, err := c.Call(a.Context(), verb, path, input)
	if err != nil {
		a.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

func (a *approving) login(name string) *conclavev1.LoginResponse {
	password := randpass.New()
	a.call(a.operator, "write", "auth/userpass/users/"+name, map[string]any{"password": password, "token_policies": "controlled"})
	var out struct {
		Token  string `json:"client_token"`
		Entity string `json:"entity_id"`
	}
	if err := json.Unmarshal(a.call(a.operator, "write", "auth/userpass/login/"+name, map[string]any{"password": password}), &out); err != nil {
		a.Fatal(err)
	}
	return &conclavev1.LoginResponse{Token: out.Token, EntityId: out.Entity}
}

var waitingRequest = regexp.MustCompile(`the request (\w+) is waiting`)

// ask sends a request that must not run, and returns the path of its approval request.
func (a *approving) ask(c *client.Client, verb string, input any) string {
	a.Helper()
	_, err := c.Call(client.WithApproval(a.Context(), "test"), verb, "secret/data/db", input)
	found := waitingRequest.FindStringSubmatch(fmt.Sprint(err))
	if found == nil {
		a.Fatalf("%s: got %v, want an approval request", verb, err)
	}
	return "sys/approvals/" + found[1]
}

// run runs a request twice on every node concurrently, and counts how often that succeeds.
func (a *approving) run(path string) int32 {
	var succeeded atomic.Int32
	var all sync.WaitGroup
	for _, c := range slices.Concat(a.alice, a.alice) {
		all.Go(func() {
			if _, err := c.Call(a.Context(), "write", path+"/run", nil); err == nil {
				succeeded.Add(1)
			} else if !strings.Contains(err.Error(), "already used") {
				a.Error(err)
			}
		})
	}
	all.Wait()
	return succeeded.Load()
}

func TestApprovalWorksOnce(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	connect := func(token string, addresses ...string) *client.Client {
		return clienttest.Connect(t, client.Config{Addresses: addresses, CA: cluster.Config.CA, Token: token, Timeout: time.Minute})
	}
	a := &approving{T: t, operator: connect(cluster.RootToken, cluster.Config.Addresses...)}
	a.call(a.operator, "write", "sys/auth/userpass", map[string]any{"type": "userpass"})
	alice, bob := a.login("alice"), a.login("bob")
	a.call(a.operator, "write", "identity/group/name/security", map[string]any{"member_entity_ids": bob.EntityId})
	a.call(a.operator, "write", "sys/policies/acl/controlled", map[string]any{"policy": `path "secret/*" {
		capabilities = ["create", "update", "read"]
		control_group = { factor "second" { identity { group_names = ["security"] approvals = 1 } } }
	}`})
	a.bob = connect(bob.Token, cluster.Config.Addresses...)
	for _, address := range cluster.Config.Addresses {
		a.alice = append(a.alice, connect(alice.Token, address))
	}
	value := func(n int) any { return map[string]any{"data": map[string]int{"n": n}} }

	var used []string
	rounds := testsize.Rounds(150, 3)
	for round := range rounds {
		for _, r := range []struct {
			verb         string
			input, other any
		}{{"write", value(round), value(-1)}, {"read", nil, map[string]int{"version": round + 1}}} {
			path := a.ask(a.alice[round%len(a.alice)], r.verb, r.input)
			a.call(a.bob, "write", path+"/approve", nil)
			if round == rounds-1 && r.verb == "write" {
				leader := a.leader(cluster.Config.Addresses)
				cluster.StopNode(leader)
				a.alice = slices.Delete(a.alice, leader, leader+1)
			}
			a.call(a.alice[0], "delete", a.ask(a.alice[0], r.verb, r.other), nil)
			if n := a.run(path); n != 1 {
				t.Fatalf("round %d: the %s ran %d times", round, r.verb, n)
			}
			used = append(used, path)
		}
	}
	if slices.ContainsFunc(used, func(path string) bool { return a.run(path) != 0 }) {
		t.Error("a request ran again after the failover")
	}
	got := string(a.call(a.operator, "read", "secret/data/db", nil))
	if !strings.Contains(got, fmt.Sprintf(`"n":%d}`, rounds-1)) || !strings.Contains(got, fmt.Sprintf(`"version":%d`, rounds)) {
		t.Errorf("after %d approved writes, the secret is %s", rounds, got)
	}
}

func (a *approving) leader(addresses []string) (index int) {
	testwait.Eventually(a, func() error {
		r, err := a.operator.Sys().ListMembers(a.Context(), new(conclavev1.ListMembersRequest))
		for _, m := range r.GetMembers() {
			if index = slices.Index(addresses, m.ApiAddress); m.Leader {
				return nil
			}
		}
		return fmt.Errorf("there is no leader: %v", err)
	})
	return index
}
