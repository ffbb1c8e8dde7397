//go:build linux

package server_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// restartable is a cluster whose nodes have checkpoint files.
type restartable struct {
	*testing.T
	*devcluster.Cluster
	options  devcluster.Options
	outside  string
	operator *client.Client
}

func newRestartable(t *testing.T) *restartable {
	c := &restartable{T: t, outside: t.TempDir()}
	c.options = devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(3), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))}
	for i := range c.options.Nodes {
		c.options.Nodes[i].Audit = &server.Audit{CheckpointInterval: "1h", CheckpointFile: filepath.Join(c.outside, fmt.Sprint("n", i+1))}
	}
	c.start()
	t.Cleanup(c.stop)
	return c
}

func (c *restartable) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *restartable) start() {
	cluster, err := devcluster.Start(c.Context(), c.options)
	c.check(err)
	c.Cluster, c.operator = cluster, clienttest.Connect(c.T, cluster.Config)
}

func (c *restartable) stop() { c.check(c.Stop()) }

// copy replaces the directories of nodes.
func (c *restartable) copy(from, to string, nodes ...string) {
	for _, node := range nodes {
		c.check(os.RemoveAll(filepath.Join(to, node)))
		c.check(exec.Command("cp", "-a", "--sparse=always", filepath.Join(from, node), to).Run())
	}
}

// sign returns when all nodes have a checkpoint with their current heads in their files.
func (c *restartable) sign() {
	c.Helper()
	var text string
	testwait.Eventually(c.T, func() error {
		signed, err := c.operator.SignAuditCheckpoint(c.Context())
		for _, l := range signed.GetLogs() {
			if text = signed.Text; !l.Current {
				return errors.New(l.Node + " has not responded")
			}
		}
		return err
	})
	for _, node := range c.options.Nodes {
		testwait.Eventually(c.T, func() error {
			if saved, _ := os.ReadFile(node.Audit.CheckpointFile); string(saved) != text {
				return errors.New("the checkpoint file is not current")
			}
			return nil
		})
	}
}

// findings verifies the logs of all nodes together.
func (c *restartable) findings() string {
	c.Helper()
	text, err := c.operator.AuditKeys(c.Context())
	c.check(err)
	keys, err := audit.ParseKeys(text)
	c.check(err)
	dirs, _ := filepath.Glob(filepath.Join(c.Dir, "n?", "audit"))
	reports, err := audit.VerifyAll(dirs, audit.Trust{Keys: keys})
	c.check(err)
	found := ""
	for _, r := range reports {
		if r.Bad != nil {
			found += r.Node + " "
		}
	}
	return found
}

func (c *restartable) expectSigma(node string, want ...string) {
	c.Helper()
	testwait.Eventually(c.T, func() error { return matchSigmaRules(filepath.Join(c.Dir, node, "audit"), "audit-integrity", want...) })
}

func TestRollbackOfAllDisksIsNoticed(t *testing.T) {
	t.Parallel()
	c, backup, all := newRestartable(t), t.TempDir(), []string{"n1", "n2", "n3"}
	_, err := c.operator.KV("").Put(t.Context(), "app", client.Bytes([]byte("old")))
	c.check(err)
	_, err = c.operator.Call(t.Context(), "write", "sys/policies/acl/app", map[string]string{"policy": `path "secret/*" { capabilities = ["read"] }`})
	c.check(err)
	created, err := c.operator.Auth().CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{"app"}})
	c.check(err)
	read := func(node int) error {
		config := client.Config{Addresses: c.Config.Addresses[node : node+1], CA: c.Config.CA, Token: created.Token}
		_, err := clienttest.Connect(t, config).KV("").Get(t.Context(), "app")
		return err
	}
	c.sign()
	c.stop()
	c.copy(c.Dir, backup, all...)

	// A restart is no rollback. Each read gives its node signed records that the backup lacks.
	c.start()
	for node := range all {
		c.check(read(node))
	}
	c.sign()
	if found := c.findings(); found != "" {
		t.Fatalf("untouched logs are flagged: %s", found)
	}
	c.stop()

	// Neither is the old disk of one node, but its log has lost records.
	c.copy(backup, c.Dir, "n3")
	c.start()
	c.check(read(2))
	c.sign()
	if found := c.findings(); found != "n3 " {
		t.Errorf("after n3 was rolled back, these logs are flagged: %s", found)
	}
	c.expectSigma("n1")
	c.expectSigma("n3", "audit-integrity.yml sys/audit/mismatch")
	c.stop()

	c.copy(backup, c.Dir, all...)
	c.start()
	for node := range all {
		if err := read(node); !errors.Is(err, client.ErrPrecondition) {
			t.Errorf("after the rollback, a client of node %d gets %v", node+1, err)
		}
	}
	held, err := c.operator.Call(t.Context(), "read", "sys/hold", nil)
	if err != nil || !strings.Contains(string(held), "rolled back to before checkpoint") {
		t.Errorf("an operator is told %s, %v", held, err)
	}
	if kept, _ := filepath.Glob(filepath.Join(c.outside, "*.lost-*")); len(kept) != 3 {
		t.Errorf("the lost checkpoints are kept in %v", kept)
	}
	c.expectSigma("n1", "audit-integrity.yml sys/audit/rollback")
	_, err = c.operator.Call(t.Context(), "write", "sys/hold/confirm", nil)
	c.check(err)
	c.check(read(1))
	c.sign()
}

func TestAuditSettingsAreChecked(t *testing.T) {
	t.Parallel()
	for want, a := range map[string]server.Audit{
		"":                    {Compress: true, MaxAge: "400d", MaxSize: "50GiB", DeleteUndelivered: true, CheckpointInterval: "10s", CheckpointFile: "/data-2/checkpoint"},
		"max_age":             {MaxAge: "30"},
		"max_size":            {MaxSize: "500"},
		"delete_undelivered":  {DeleteUndelivered: true},
		"checkpoint_interval": {CheckpointInterval: "0s"},
		"checkpoint_file":     {CheckpointFile: "/data/checkpoint"},
	} {
		err := (&server.Config{NodeID: "n1", DataDir: "/data", Advertise: "n1", Audit: &a}).Check()
		if (err == nil) != (want == "") || err != nil && !strings.HasPrefix(err.Error(), "audit."+want) {
			t.Errorf("%+v: %v", a, err)
		}
	}
}
