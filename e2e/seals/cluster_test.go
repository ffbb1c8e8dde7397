//go:build accept && linux

// Package seals tests auto-unseal with clusters of real processes.
package seals

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

type cluster struct {
	*harness.Cluster
	t *testing.T
	// value is stored at secret/canary.
	value string
}

type fields = map[string]any

func keyFile(t *testing.T, name string) string {
	return fmt.Sprintf("seal \"file\" {\n  name = %q\n  path = %q\n}", name, sealtest.File(t, hex.EncodeToString(sealtest.Random()), "\n"))
}

// start returns a cluster that is initialized with seals, given as blocks by name. No key share has
// unsealed it, unless it has none.
func start(t *testing.T, nodes int, seals map[string]string, env ...string) *cluster {
	t.Helper()
	return startWith(t, harness.Options{Nodes: nodes, Env: env}, seals)
}

func startWith(t *testing.T, o harness.Options, seals map[string]string) *cluster {
	t.Helper()
	o.Shares, o.Threshold = 3, 2
	c := &cluster{Cluster: harness.New(t, o), t: t, value: rand.Text()}
	var flags []string
	for name, block := range seals {
		c.configure(block)
		flags = append(flags, "--seal", name)
	}
	if c.Init(flags...); len(seals) == 0 {
		c.Unseal()
	}
	c.Join()
	c.must("write", "secret/data/canary", fields{"data": fields{"v": c.value}})
	c.awaitWorking()
	return c
}

func (c *cluster) configure(block string) {
	for _, n := range c.Nodes {
		n.Configure(block)
	}
}

func (c *cluster) try(verb, path string, in any) (out fields, err error) {
	k := c.Client()
	defer k.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	b, err := k.Call(ctx, verb, path, in)
	if err == nil && len(b) > 0 {
		err = json.Unmarshal(b, &out)
	}
	return out, err
}

func (c *cluster) must(verb, path string, in any) fields {
	c.t.Helper()
	out, err := c.try(verb, path, in)
	if err != nil {
		c.t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

func (c *cluster) eventually(check func() error) {
	c.t.Helper()
	testwait.Within(c.t, 2*time.Minute, check)
}

// awaitWorking waits until every seal works on every node.
func (c *cluster) awaitWorking() {
	c.t.Helper()
	c.eventually(func() error {
		out, err := c.Try("", "operator", "seals", "check")
		if err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

// says waits until the output of a command, which may fail, has all the texts.
func (c *cluster) says(command string, texts ...string) {
	c.t.Helper()
	c.eventually(func() error {
		out, err := c.Try("", strings.Fields(command)...)
		out = strings.Join(strings.Fields(fmt.Sprint(out, err)), " ")
		if i := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(out, text) }); i >= 0 {
			return fmt.Errorf("%q is not in the output of %s: %s", texts[i], command, out)
		}
		return nil
	})
}

func (c *cluster) killAll() {
	var all sync.WaitGroup
	for _, n := range c.Nodes {
		all.Go(n.Kill)
	}
	all.Wait()
}

func (c *cluster) restartAll() {
	c.killAll()
	for _, n := range c.Nodes {
		n.Start()
	}
}

func (c *cluster) status(n *harness.Node) (*conclavev1.StatusResponse, error) {
	k := c.Client(n)
	defer k.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	return k.Sys().Status(ctx, new(conclavev1.StatusRequest))
}

// serves waits until every running node is ready, and reads the canary.
func (c *cluster) serves() {
	c.t.Helper()
	c.AwaitReady()
	if got := fmt.Sprint(c.must("read", "secret/data/canary", nil)); !strings.Contains(got, c.value) {
		c.t.Fatalf("the secret has not survived: %s", got)
	}
}

// coldStart kills all nodes, and requires that they serve within 5 seconds of having a leader.
func (c *cluster) coldStart() {
	c.t.Helper()
	c.restartAll()
	c.eventually(func() error {
		for _, n := range c.Nodes {
			if _, metrics, _ := n.Get("/metrics"); strings.Contains(metrics, "\nconclave_leader 1") {
				return nil
			}
		}
		return errors.New("there is no leader")
	})
	elected := time.Now()
	c.serves()
	took := time.Since(elected)
	if c.t.Logf("%d nodes served %v after the election", len(c.Nodes), took); took > testsize.Deadline(c.t, 5*time.Second) {
		c.t.Errorf("the cold start took %v", took)
	}
}

// staysSealed waits until every running node has a leader and gives the reasons for being sealed.
func (c *cluster) staysSealed(reasons map[string]string) {
	c.t.Helper()
	for _, n := range c.Nodes {
		c.eventually(func() error {
			if !n.Running() {
				c.t.Fatalf("%s has exited", n.ID)
			}
			s, err := c.status(n)
			if err != nil || s.Leaderless {
				return fmt.Errorf("%s has no leader: %w", n.ID, err)
			}
			if !s.Sealed {
				c.t.Fatalf("%s is unsealed", n.ID)
			}
			for name, reason := range reasons {
				if !slices.ContainsFunc(s.Seals, func(h *conclavev1.SealHealth) bool { return h.Seal == name && strings.Contains(h.Problem, reason) }) {
					return fmt.Errorf("%s does not say %q of %s: %v", n.ID, reason, name, s.Seals)
				}
			}
			return nil
		})
	}
}

func isReady(n *harness.Node) bool {
	status, _, _ := n.Get("/readyz")
	return status == http.StatusOK
}

func (c *cluster) read(path string) []byte {
	c.t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		c.t.Fatal(err)
	}
	return b
}

func (c *cluster) write(path string, content []byte) {
	c.t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// files returns a node's seal files that match a pattern.
func files(n *harness.Node, pattern string) []string {
	found, _ := filepath.Glob(filepath.Join(n.Dir, "seals", pattern)) // the patterns are valid
	return found
}

func (c *cluster) awaitNoFiles(pattern string, nodes ...*harness.Node) {
	c.t.Helper()
	c.eventually(func() error {
		for _, n := range nodes {
			if left := files(n, pattern); len(left) > 0 {
				return fmt.Errorf("these files are left: %v", left)
			}
		}
		return nil
	})
}

func (c *cluster) threshold() string { return strings.Join(c.Shares[:2], "\n") + "\n" }

// agree submits a threshold of shares, and returns the last response.
func (c *cluster) agree(path string, nonce any, shares []string) (out fields) {
	c.t.Helper()
	for _, share := range shares[:2] {
		out = c.must("write", path, fields{"key": share, "nonce": nonce})
	}
	return out
}

// prepareRekey leaves a rekey with one share to go. Commit submits that share.
func (c *cluster) prepareRekey() (shares []string, commit func(context.Context) error) {
	c.t.Helper()
	c.must("delete", "sys/rekey/init", nil)
	started := c.must("write", "sys/rekey/init", fields{"secret_shares": 3, "secret_threshold": 2, "require_verification": true})
	out := c.agree("sys/rekey/update", started["nonce"], c.Shares)
	for _, key := range out["keys"].([]any) {
		shares = append(shares, key.(string))
	}
	c.must("write", "sys/rekey/verify", fields{"key": shares[0], "nonce": out["verification_nonce"]})
	k := c.Client()
	return shares, func(ctx context.Context) error {
		defer k.Close()
		_, err := k.Call(ctx, "write", "sys/rekey/verify", fields{"key": shares[1], "nonce": out["verification_nonce"]})
		return err
	}
}

// isValid reports whether a share is one of the current ones.
func (c *cluster) isValid(share string) bool {
	c.t.Helper()
	_, err := c.try("write", "sys/share/verify", fields{"share": []byte(share)})
	if err != nil && !errors.Is(err, client.ErrInvalid) {
		c.t.Fatal(err)
	}
	return err == nil
}
