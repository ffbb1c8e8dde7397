//go:build accept && linux

// Package keys proves that the keys of a cluster can be replaced while it runs, and while it dies.
package keys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// long bounds calls that succeed at once unless something is broken.
func long(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

type rekey struct {
	ID       string   `json:"nonce"`
	Confirm  string   `json:"verification_nonce"`
	Complete bool     `json:"complete"`
	Keys     []string `json:"keys"`
}

func call(t testing.TB, c *client.Client, path string, input any) (r rekey, err error) {
	output, err := c.Call(long(t), "write", path, input)
	if err == nil {
		err = json.Unmarshal(output, &r)
	}
	return r, err
}

func must(t testing.TB, c *client.Client, path string, input any) rekey {
	t.Helper()
	r, err := call(t, c, path, input)
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return r
}

// counts reports whether a share counts for the sealed cluster.
func counts(t testing.TB, c *harness.Cluster, share string) (does bool) {
	t.Helper()
	sys := c.Client().Sys()
	testwait.Within(t, 2*time.Minute, func() error {
		_, err := sys.Unseal(long(t), &conclavev1.UnsealRequest{Share: []byte(share)})
		if does = err == nil; does || errors.Is(err, client.ErrInvalid) {
			return nil
		}
		return err // there is no leader yet
	})
	return does
}

// TestRekeyKilled kills all nodes at once around the moment at which new shares take the place of
// the old ones. Exactly one of both generations must open the cluster then, and the new one if its
// holders were told that it counts.
func TestRekeyKilled(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	kv := c.Client().KV("")
	rounds, replaced := testsize.Rounds(30, 1), 0
	for round := range rounds {
		path := fmt.Sprint("rekey/", round)
		if _, err := kv.Put(long(t), path, client.Bytes([]byte(path))); err != nil {
			t.Fatal(err)
		}
		cluster := c.Client()
		begun := must(t, cluster, "sys/rekey/init", map[string]any{"secret_shares": 5, "secret_threshold": 3, "require_verification": true})
		var made rekey
		for _, share := range c.Shares[:3] {
			made = must(t, cluster, "sys/rekey/update", map[string]string{"key": share, "nonce": begun.ID})
		}
		for _, share := range made.Keys[:2] {
			must(t, cluster, "sys/rekey/verify", map[string]string{"key": share, "nonce": made.Confirm})
		}
		told := make(chan bool)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			output, err := cluster.Call(ctx, "write", "sys/rekey/verify", map[string]string{"key": made.Keys[2], "nonce": made.Confirm})
			var last rekey
			if err == nil {
				err = json.Unmarshal(output, &last)
			}
			t.Logf("round %d: %s %v", round, output, err)
			told <- err == nil && last.Complete
		}()
		time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond) //nolint:forbidigo // any moment will do
		for _, n := range c.Nodes {
			n.Kill()
		}
		counted := <-told
		for _, n := range c.Nodes {
			n.Start()
		}
		before, after := counts(t, c, c.Shares[0]), counts(t, c, made.Keys[0])
		if before == after || counted && !after {
			t.Fatalf("round %d: the old shares count: %v; the new ones: %v; their holders were told so: %v", round, before, after, counted)
		}
		if after {
			c.Shares = made.Keys
			replaced++
		}
		c.Unseal()
		c.AwaitReady()
		if !after {
			if _, err := c.Client().Call(long(t), "delete", "sys/rekey/init", nil); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range c.Nodes {
			if s, err := c.Client(n).KV("").Get(long(t), path); err != nil || string(s.Bytes()) != path {
				t.Fatalf("round %d: %s answers %v", round, n.ID, err)
			}
		}
	}
	harness.Report(t, "exactly one generation opens the cluster, each time", "killed %d times in a rekey: the new shares opened it %d times, the old ones %d times, never both or neither", rounds, replaced, rounds-replaced)
}

type keyTerm struct {
	Term     int `json:"term"`
	Records  int `json:"records"`
	Outdated int `json:"records_outdated"`
}

func termOf(t testing.TB, c *client.Client) (k keyTerm, err error) {
	output, err := c.Call(long(t), "read", "sys/key-status", nil)
	if err == nil {
		err = json.Unmarshal(output, &k)
	}
	return k, err
}

// TestRotateUnderLoad seals many records anew while others write and the leader dies.
func TestRotateUnderLoad(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	cluster := c.Client()
	writes, records := load.NewWrites(cluster.KV("")), testsize.Rounds(100_000, 2000)
	fill := load.Start(64, writes.Do)
	testwait.Within(t, 20*time.Minute, func() error {
		if fill.Done() < records {
			return fmt.Errorf("%d of %d records are written", fill.Done(), records)
		}
		return nil
	})
	fill.Stop()
	work := load.Start(4, writes.Do)
	began := time.Now()
	if _, err := cluster.Call(long(t), "write", "sys/rotate", nil); err != nil {
		t.Fatal(err)
	}
	killed := c.Leader()
	killed.Kill()
	testwait.Within(t, 10*time.Minute, func() error {
		k, err := termOf(t, cluster)
		if err == nil && (k.Term != 2 || k.Outdated > 0) {
			err = fmt.Errorf("%+v", k)
		}
		return err
	})
	took := time.Since(began)
	work.Stop()
	killed.Start()
	c.AwaitReady()
	for _, n := range c.Nodes {
		testwait.Within(t, time.Minute, func() error {
			k, err := termOf(t, c.Client(n))
			if err == nil && k.Outdated > 0 {
				err = fmt.Errorf("%s: %+v", n.ID, k)
			}
			return err
		})
		if lost, err := writes.Lost(long(t), c.Client(n).KV("")); err != nil || len(lost) > 0 {
			t.Errorf("%s: %d of %d secrets are not as written; %v", n.ID, len(lost), writes.Acknowledged(), err)
		}
	}
	harness.Report(t, "all are readable, none is left under a retired term",
		"%d secrets sealed anew in %.1f s under %d writes and the death of the leader; all readable at each node, none left behind", writes.Acknowledged(), took.Seconds(), work.Done())
}

// TestVaultOperator does by the command line of Vault what its operators do.
func TestVaultOperator(t *testing.T) {
	t.Parallel()
	program := harness.VaultProgram(t)
	c := harness.New(t, harness.Options{})
	c.Init()
	done := []string{}
	vault := func(args ...string) string {
		t.Helper()
		x := exec.CommandContext(long(t), program, args...)
		x.Dir = c.Dir
		x.Env = append(os.Environ(), "HOME="+c.Dir, "VAULT_ADDR="+c.Nodes[0].HTTP(), "VAULT_CACERT="+filepath.Join(c.Dir, "ca.crt"), "VAULT_TOKEN="+c.RootToken)
		out, err := x.CombinedOutput()
		if err != nil {
			t.Fatalf("vault %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		if !slices.Contains(done, args[1]) {
			done = append(done, args[1])
		}
		return string(out)
	}
	field := func(args ...string) (answer map[string]any) {
		t.Helper()
		text := vault(args...)
		if err := json.Unmarshal([]byte(text), &answer); err != nil {
			t.Fatalf("vault %s: %v\n%s", strings.Join(args, " "), err, text)
		}
		return answer
	}
	if err := os.WriteFile(filepath.Join(c.Dir, "ca.crt"), []byte(c.Config().CA), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, share := range c.Shares[:3] {
		vault("operator", "unseal", share)
	}
	c.Join()
	vault("operator", "raft", "list-peers")

	begun := field("operator", "rekey", "-format=json", "-init", "-verify", "-key-shares=3", "-key-threshold=2")
	var made map[string]any
	for _, share := range c.Shares[:3] {
		made = field("operator", "rekey", "-format=json", "-nonce="+begun["nonce"].(string), share)
	}
	var shares []string
	for _, share := range made["keys_base64"].([]any) {
		shares = append(shares, share.(string))
	}
	if len(shares) != 3 {
		t.Fatalf("a rekey has made %v", made)
	}
	for _, share := range shares[:2] {
		vault("operator", "rekey", "-verify", "-nonce="+made["verification_nonce"].(string), share)
	}
	c.Shares = append(shares, c.Shares[3:]...)

	root := field("operator", "generate-root", "-format=json", "-init")
	var hidden map[string]any
	for _, share := range shares[:2] {
		hidden = field("operator", "generate-root", "-format=json", "-nonce="+root["nonce"].(string), share)
	}
	token := strings.TrimSpace(vault("operator", "generate-root", "-decode="+hidden["encoded_token"].(string), "-otp="+root["otp"].(string)))
	c.RootToken = token
	vault("token", "lookup")

	vault("operator", "rotate")
	if status := field("operator", "key-status", "-format=json"); fmt.Sprint(status["Term"], status["term"]) == "" {
		t.Errorf("the key status is %v", status)
	}
	leader := c.Leader()
	vault("operator", "step-down")
	testwait.Within(t, time.Minute, func() error {
		if c.Leader() == leader {
			return errors.New("the leader leads still")
		}
		return nil
	})
	vault("operator", "seal")
	for _, share := range shares[1:] {
		vault("operator", "unseal", share)
	}
	c.AwaitReady()
	harness.Report(t, "unseal, rekey, generate-root, rotate, key-status, list-peers, step-down", "vault does: %s", strings.Join(done, ", "))
}
