//go:build linux

package clienttest_test

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base32"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// strangers are clients without identity, one for each node.
func strangers(t *testing.T, cluster *devcluster.Cluster) (all []*client.Client) {
	for _, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses, config.Certificate, config.Key = []string{address}, nil, nil
		all = append(all, clienttest.Connect(t, config))
	}
	return all
}

// login returns a token.
func login(t *testing.T, c *client.Client, path string, input fields) (string, error) {
	t.Helper()
	text, err := json.Marshal(input)
	if err != nil {
		t.Fatal(err)
	}
	r, err := c.Auth().Login(t.Context(), &conclavev1.LoginRequest{Path: path, Input: text})
	return r.GetToken(), err
}

func refused(t *testing.T, err error, want error, when string) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("login %s: %v, want %v", when, err, want)
	}
}

// answer calls and decodes the answer.
func answer[T any](t *testing.T, c *client.Client, verb, path string, input any) (out T) {
	t.Helper()
	text, err := c.Call(t.Context(), verb, path, input)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

// failOver stops the node that leads and returns the strangers at the others.
func failOver(t *testing.T, cluster *devcluster.Cluster, operator *client.Client, at []*client.Client) (left []*client.Client) {
	t.Helper()
	s, err := operator.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range at {
		if fmt.Sprintf("n%d", i+1) == s.LeaderId {
			cluster.StopNode(i)
		} else {
			left = append(left, c)
		}
	}
	if len(left) != len(at)-1 {
		t.Fatalf("no node is the leader %q", s.LeaderId)
	}
	return left
}

func TestAppRoleAndLockoutSurviveFailover(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator, nodes := clienttest.Connect(t, cluster.Config), strangers(t, cluster)
	call(t, operator, "write", "secret/data/app", fields{"data": fields{"k": "v"}})
	call(t, operator, "write", "sys/policies/acl/app", fields{"policy": `path "secret/data/app" { capabilities = ["read"] }`})
	call(t, operator, "write", "sys/auth/approle", fields{"type": "approle"})
	call(t, operator, "write", "auth/approle/role/app", fields{"role_id": "app", "token_policies": "app", "secret_id_num_uses": 3, "secret_id_ttl": "1h"})
	call(t, operator, "write", "auth/approle/role/web", fields{"role_id": "web"})
	call(t, operator, "write", "auth/approle/role/web/custom-secret-id", fields{"secret_id": "chosen by somebody"})
	secret := answer[map[string]any](t, operator, "write", "auth/approle/role/app/secret-id", fields{"metadata": `{"host":"a"}`})["secret_id"]

	good := fields{"role_id": "app", "secret_id": secret}
	guess := func(c *client.Client, name, when string) {
		t.Helper()
		_, err := login(t, c, "auth/approle/login", fields{"role_id": name, "secret_id": "guess"})
		refused(t, err, client.ErrUnauthenticated, when)
	}
	for _, c := range nodes {
		guess(c, "web", "with a guess")
		guess(c, "nobody", "with a guess for nobody")
	}
	for _, c := range nodes[:2] {
		token, err := login(t, c, "auth/approle/login", good)
		if err != nil {
			t.Fatal(err)
		}
		config := cluster.Config
		config.Certificate, config.Key, config.Token = nil, nil, token
		if _, err := clienttest.Connect(t, config).KV("secret").Get(t.Context(), "app"); err != nil {
			t.Errorf("the token does not read: %v", err)
		}
	}

	nodes = failOver(t, cluster, operator, nodes)
	for _, c := range nodes {
		guess(c, "web", "with the fourth and fifth guess")
		guess(c, "nobody", "with the fourth and fifth guess for nobody")
	}
	for _, c := range nodes {
		_, err := login(t, c, "auth/approle/login", fields{"role_id": "web", "secret_id": "chosen by somebody"})
		refused(t, err, client.ErrDenied, "after five guesses at five nodes")
		_, err = login(t, c, "auth/approle/login", fields{"role_id": "nobody", "secret_id": "guess"})
		refused(t, err, client.ErrDenied, "of nobody after five guesses")
	}
	if _, err := login(t, nodes[0], "auth/approle/login", good); err != nil {
		t.Errorf("the last use, after the failover: %v", err)
	}
	_, err := login(t, nodes[1], "auth/approle/login", good)
	refused(t, err, client.ErrUnauthenticated, "with a secret id that is used up")
}

// passcode is what an authenticator app shows some steps from now (RFC 6238).
func passcode(t *testing.T, secret string, steps int64) string {
	t.Helper()
	key, err := base32.StdEncoding.DecodeString(secret)
	if err != nil {
		t.Fatal(err)
	}
	h := hmac.New(sha1.New, key)
	_ = binary.Write(h, binary.BigEndian, time.Now().Unix()/30+steps)
	sum := h.Sum(nil)
	return fmt.Sprintf("%06d", binary.BigEndian.Uint32(sum[sum[19]&15:])&0x7fffffff%1_000_000)
}

func TestPasscodeCountsOnceOnAllNodesAndAfterFailover(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator, nodes := clienttest.Connect(t, cluster.Config), strangers(t, cluster)
	const password = "violet sofa in the rain"
	call(t, operator, "write", "sys/auth/userpass", fields{"type": "userpass"})
	call(t, operator, "write", "auth/userpass/users/alice", fields{"password": password})

	type factor struct {
		Secret        string   `json:"secret"`
		RecoveryCodes []string `json:"recovery_codes"`
	}
	f := answer[factor](t, nodes[0], "write", "auth/userpass/totp/alice", fields{"password": password})
	call(t, nodes[1], "write", "auth/userpass/totp/alice", fields{"password": password, "new_passcode": passcode(t, f.Secret, 0)})

	_, err := login(t, nodes[0], "auth/userpass/login/alice", fields{"password": password})
	refused(t, err, client.ErrUnauthenticated, "without a passcode")
	code := passcode(t, f.Secret, 1) // that of the present step has served to set up the app
	if _, err := login(t, nodes[2], "auth/userpass/login/Alice", fields{"password": password, "passcode": code}); err != nil {
		t.Fatal(err)
	}
	_, err = login(t, nodes[1], "auth/userpass/login/alice", fields{"password": password, "passcode": code[:3] + " " + code[3:]})
	refused(t, err, client.ErrUnauthenticated, "with the same passcode at another node")

	nodes = failOver(t, cluster, operator, nodes)
	_, err = login(t, nodes[0], "auth/userpass/login/alice", fields{"password": password, "passcode": code})
	refused(t, err, client.ErrUnauthenticated, "with the same passcode after a failover")
	recovery := fields{"password": password, "passcode": f.RecoveryCodes[0]}
	if _, err := login(t, nodes[1], "auth/userpass/login/alice", recovery); err != nil {
		t.Errorf("login with a recovery code: %v", err)
	}
	_, err = login(t, nodes[0], "auth/userpass/login/alice", recovery)
	refused(t, err, client.ErrUnauthenticated, "with the same recovery code")
}
