//go:build linux

package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A node that had been away called itself ready as soon as it was unsealed. Load balancers sent it
// calls, whose reads then waited for all that it had missed.
func TestNodeIsReadyOnceItHasCaughtUp(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 3)
	k := clienttest.Connect(t, c.Config)
	// With a snapshot a node knows enough to be unsealed before it has heard of the newest changes.
	// The end of a tenant makes one.
	for _, verb := range []string{"write", "delete"} {
		if _, err := k.Generic().Call(t.Context(), &conclavev1.CallRequest{Verb: verb, Path: "sys/namespaces/team"}); err != nil {
			t.Fatal(err)
		}
	}
	testwait.Eventually(t, func() error {
		if found, _ := filepath.Glob(filepath.Join(dir, "n3/raft/snapshots/*/state.bin")); len(found) == 0 {
			return errors.New("there is no snapshot")
		}
		return nil
	})
	get := func(node int, path string) (status int, body string) {
		r, err := http.Get("http://" + c.Telemetry(node) + path)
		if err != nil {
			return 0, ""
		}
		defer r.Body.Close()
		b, _ := io.ReadAll(r.Body)
		return r.StatusCode, string(b)
	}
	applied := func(node int) (index int) {
		_, body := get(node, "/metrics")
		if m := regexp.MustCompile(`(?m)^conclave_applied_index (\S+)$`).FindStringSubmatch(body); m != nil {
			f, _ := strconv.ParseFloat(m[1], 64)
			index = int(f)
		}
		return index
	}
	c.StopNode(2)
	for began := time.Now(); time.Since(began) < 6*time.Second; { // by now the leader waits for 5 s before it tries to reach it again
		if _, err := k.KV("").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
			t.Fatal(err)
		}
	}
	missed := applied(0)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.RunNode(ctx, 2) }()
	defer func() { stop(); <-ended }()
	testwait.Eventually(t, func() error {
		if status, body := get(2, "/readyz"); status != http.StatusOK {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
	if got := applied(2); got < missed || missed == 0 {
		t.Errorf("the node is ready with change %d, when others had %d before it was there", got, missed)
	}
}
