//go:build linux

package server_test

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
)

// A recovery read only the applied state, which can be far behind the log after a restart.
func TestRecoverAfterRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 3)
	config := c.Config
	config.Addresses = config.Addresses[:1]
	k := clienttest.Connect(t, config)
	if _, err := k.KV("secret").Put(t.Context(), "app", client.Object(map[string]any{"v": "one"})); err != nil {
		t.Fatal(err)
	}
	if _, err := k.KV("secret").Get(t.Context(), "app"); err != nil { // n1 has it now
		t.Fatal(err)
	}
	for _, i := range []int{2, 1, 0} {
		c.StopNode(i)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := c.RunNode(ctx, 0); err != nil {
			t.Error(err)
		}
	})

	conn, err := socket.Client(filepath.Join(dir, "n1", server.LocalSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	local := conclavev1.NewLocalClient(conn)
	plan, err := local.PlanRecovery(ctx, new(conclavev1.PlanRecoveryRequest), grpc.WaitForReady(true))
	if err != nil || plan.Hindrance != "" || len(plan.Members) != 3 {
		t.Fatalf("the plan is %v: %v", plan, err)
	}
	config.Timeout = time.Second
	impatient := clienttest.Connect(t, config)
	testwait.Eventually(t, func() error {
		status, err := impatient.Sys().Status(ctx, new(conclavev1.StatusRequest))
		if err == nil && !status.Leaderless {
			t.Fatalf("the status does not say that the node has no leader: %v", status)
		}
		return err
	})

	in := new(conclavev1.RecoverRequest)
	for _, share := range c.Shares[:plan.Threshold] {
		in.Shares = append(in.Shares, string(share))
	}
	if out, err := local.Recover(ctx, in); err != nil || strings.Join(out.Removed, " ") != "n2 n3" {
		t.Fatalf("the recovery has returned %v: %v", out, err)
	}
	if got, err := k.KV("secret").Get(ctx, "app"); err != nil || got.Field("v") != "one" {
		t.Errorf("the secret is lost: %v", err)
	}
}
