//go:build linux

package clienttest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func mustWrite(t *testing.T, c *client.Client, path string, input any) json.RawMessage {
	t.Helper()
	out, err := c.Call(t.Context(), "write", path, input)
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return out
}

func enrollmentToken(t *testing.T, operator *client.Client) string {
	t.Helper()
	mustWrite(t, operator, "sys/policies/acl/web", map[string]string{"policy": `path "secret/data/web" { capabilities = ["read"] }`})
	var r struct{ Token string }
	if err := json.Unmarshal(mustWrite(t, operator, "sys/enrollment/tokens", map[string]any{"name": "web", "policies": []string{"web"}}), &r); err != nil {
		t.Fatal(err)
	}
	return r.Token
}

func TestEnrollmentTokenWorksOnce(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	token, nodes := enrollmentToken(t, clienttest.Connect(t, cluster.Config)), cluster.Config.Addresses
	var enrolled atomic.Int32
	var servers sync.WaitGroup
	enroll := func(node string) {
		_, err := client.Enroll(t.Context(), token, client.Config{Addresses: []string{node}})
		if err == nil {
			enrolled.Add(1)
		} else if !errors.Is(err, client.ErrUnauthenticated) {
			t.Errorf("%s: %v", node, err)
		}
	}
	for i := range 24 {
		servers.Go(func() { enroll(nodes[i%3]) })
	}
	servers.Wait()
	cluster.StopNode(0) // the first leader
	enroll(nodes[1])
	enroll(nodes[2])
	if n := enrolled.Load(); n != 1 {
		t.Errorf("one token enrolled %d servers", n)
	}
}

func TestEnrolledClientFollowsTheNextCA(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	root := cluster.Config
	root.Certificate, root.Key, root.Token = nil, nil, cluster.RootToken
	operator, dir := clienttest.Connect(t, root), t.TempDir()
	mustWrite(t, operator, "secret/data/web", map[string]any{"data": map[string]string{"user": "web"}})
	token, file := enrollmentToken(t, operator), filepath.Join(dir, "identity.json")

	if err := os.WriteFile(filepath.Join(dir, "plain"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Enroll(t.Context(), token, client.Config{Context: filepath.Join(dir, "plain", "identity.json")}); err == nil {
		t.Fatal("enrolled into a context that cannot be written")
	}
	var config client.Config
	for range 2 { // neither the failure nor the repetition uses the token
		var err error
		if config, err = client.Enroll(t.Context(), token, client.Config{Context: file}); err != nil {
			t.Fatal(err)
		}
	}
	var renewals atomic.Int32
	config.OnRenewal = func(_ time.Time, err error) {
		if err == nil {
			renewals.Add(1)
		}
	}
	service := clienttest.Connect(t, config)
	if _, err := service.KV("").Get(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}

	replaced := service.WatchIdentity()
	mustWrite(t, operator, "sys/ca/rotate", nil)
	testwait.Eventually(t, func() error { // a brief job renews for all users of the context
		job, err := client.New(config)
		if err != nil {
			return err
		}
		_ = job.Close()
		if renewals.Load() == 0 {
			return errors.New("the certificate was not renewed")
		}
		out, err := operator.Call(t.Context(), "read", "sys/ca", nil)
		var status struct{ Former struct{ Nodes []string } }
		if err = errors.Join(err, json.Unmarshal(out, &status)); err == nil && len(status.Former.Nodes) > 0 {
			err = fmt.Errorf("%v have no new certificate", status.Former.Nodes)
		}
		return err
	})
	mustWrite(t, operator, "sys/ca/finish", nil)

	if _, err := service.KV("").Get(t.Context(), "web"); err != nil {
		t.Errorf("the client that was connected under the previous CA: %v", err)
	}
	if replaced() {
		t.Error("a renewal counts as a new identity, so conclave run would replace its leases and restart the program")
	}
	restarted, err := client.ReadContext(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := clienttest.Connect(t, restarted).KV("").Get(t.Context(), "web"); err != nil || string(restarted.Key) == string(config.Key) {
		t.Errorf("after a restart, the context must work and have a new key: %v", err)
	}
	config.Enrollment = ""
	if _, err := clienttest.Connect(t, config).KV("").Get(t.Context(), "web"); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("the certificate of the previous CA: %v", err)
	}
}
