//go:build accept && linux

// Package availability tests real nodes with stalled disks, damaged files, one-way network faults
// and leadership transfers.
package availability

import (
	"context"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const patience = 2 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// awaitMatch waits until a page or the output of a command matches a pattern.
func awaitMatch(t *testing.T, pattern string, get func() (string, error)) {
	t.Helper()
	testwait.Within(t, patience, func() error {
		if text, err := get(); !regexp.MustCompile(pattern).MatchString(text) {
			return fmt.Errorf("no %q in: %.3000s (%v)", pattern, text, err)
		}
		return nil
	})
}

func page(n *harness.Node, path string) func() (string, error) {
	return func() (string, error) {
		status, body, err := n.Get(path)
		return fmt.Sprint(status, " ", body), err
	}
}

// status returns the output of "operator status" as one node responds to it.
func status(c *harness.Cluster, n *harness.Node) func() (string, error) {
	return func() (string, error) {
		c.CommandEnv = []string{"CONCLAVE_ADDR=" + n.API()}
		defer func() { c.CommandEnv = nil }()
		return c.TryIn(n.Site, "", "operator", "status", "--timeout", "5s")
	}
}

func read(t *testing.T, k *client.Client) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	s, err := k.KV("").Get(ctx, "x")
	if err != nil {
		return "", err
	}
	return string(s.Bytes()), nil
}

func write(t *testing.T, c *harness.Cluster, value string) {
	t.Helper()
	_, err := c.Client().KV("").Put(t.Context(), "x", client.Bytes([]byte(value)))
	must(t, err)
}
