//go:build linux

package clienttest_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestRotationFromTheSDK(t *testing.T) {
	t.Parallel()
	c, ctx := clienttest.New(t), t.Context()
	r := c.Rotation()
	_, err := c.KV("secret").Put(ctx, "db", client.Bytes([]byte("v")))
	err = errors.Join(err, r.WritePolicy(ctx, &conclavev1.RotationPolicy{Name: "all", MaxAgeSeconds: 86400}), r.Pause(ctx, "secret/db", true))
	if err != nil {
		t.Fatal(err)
	}
	if p, err := r.Policy(ctx, "all"); err != nil || p.MaxAgeSeconds != 86400 {
		t.Errorf("the policy: %v, %v", p, err)
	}
	if impact, err := r.Impact(ctx, "secret/db"); err != nil || !slices.Contains(impact.State.Notes, "paused") {
		t.Errorf("the impact: %v, %v", impact, err)
	}
	asked, err := r.RequestException(ctx, "secret/db", "the vendor does it", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Approve(ctx, asked); !errors.Is(err, client.ErrDenied) {
		t.Errorf("who has asked for an exception approves it: %v", err)
	}
	if err := r.DeletePolicy(ctx, "all"); err != nil {
		t.Error(err)
	}
	if _, err := r.Policy(ctx, "all"); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("a deleted policy: %v", err)
	}
}
