//go:build linux

package server_test

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/server"
)

// A node whose operator never got the shares belonged to a cluster that nobody could open, and took
// no other.
func TestClusterLastsOnceItsSharesAreHeld(t *testing.T) {
	t.Parallel()
	at := clienttest.Addresses(1)[0]
	cfg := &server.Config{NodeID: "n1", DataDir: filepath.Join(t.TempDir(), "n1"), Advertise: at.Host, Listen: &at.Listen}
	if err := cfg.Check(); err != nil {
		t.Fatal(err)
	}
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	identity := filepath.Join(cfg.DataDir, "node.json")
	for _, confirmed := range []bool{false, true} {
		ctx, end := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			defer end()
			ended <- server.Run(ctx, cfg, slog.New(slog.NewJSONHandler(t.Output(), nil)))
		}()
		conn, err := socket.Client(filepath.Join(cfg.DataDir, server.SetupSocket))
		if err != nil {
			t.Fatal(err)
		}
		setup := conclavev1.NewSetupClient(conn)
		r, err := setup.Init(ctx, &conclavev1.InitRequest{CertificateRequest: request}, grpc.WaitForReady(true))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := setup.ConfirmInit(ctx, &conclavev1.ConfirmInitRequest{ClusterId: "another"}); err == nil {
			t.Error("another cluster is confirmed")
		}
		if confirmed {
			if _, err := setup.ConfirmInit(ctx, &conclavev1.ConfirmInitRequest{ClusterId: r.ClusterId}); err != nil {
				t.Error(err)
			}
		}
		end() // as a crash would
		if err := errors.Join(conn.Close(), <-ended); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(identity); errors.Is(err, fs.ErrNotExist) == confirmed {
			t.Errorf("the shares are held: %v; the identity: %v", confirmed, err)
		}
	}
	if kept, _ := filepath.Glob(filepath.Join(cfg.DataDir, "raft.unconfirmed-*", "raft.db")); len(kept) != 1 {
		t.Errorf("of the first log %v is left", kept)
	}
}
