//go:build linux

package server_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/server"
)

// lossy passes connections on to an address until cut says so. What comes back then is lost.
func lossy(t *testing.T, to string, cut func() bool) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close()
				continue
			}
			go func() {
				_, _ = io.Copy(out, in)
				_ = out.Close()
			}()
			go func() {
				defer in.Close()
				b := make([]byte, 64<<10)
				for {
					n, err := out.Read(b)
					if err != nil || cut() {
						return
					}
					if _, err := in.Write(b[:n]); err != nil {
						return
					}
				}
			}()
		}
	}()
	return l.Addr().String()
}

// A node whose join was answered into a broken connection was a member that could never start, and
// its token was used.
func TestLostAnswerToAJoin(t *testing.T) {
	t.Parallel()
	k := clienttest.Connect(t, start(t, t.TempDir(), 1).Config)
	members := func() int {
		r, err := k.Sys().ListMembers(t.Context(), &conclavev1.ListMembersRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return len(r.Members)
	}
	made, err := k.Sys().CreateJoinToken(t.Context(), &conclavev1.CreateJoinTokenRequest{NodeId: "n2"})
	if err != nil {
		t.Fatal(err)
	}
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	addresses := token.Addresses
	token.Addresses = []string{lossy(t, addresses[0], func() bool { return members() == 2 })}

	at := clienttest.Addresses(1)[0]
	cfg := &server.Config{NodeID: "n2", DataDir: filepath.Join(t.TempDir(), "n2"), Advertise: at.Host, Listen: &at.Listen}
	if err := cfg.Check(); err != nil {
		t.Fatal(err)
	}
	// Each try has a node that was started anew.
	join := func(token member.JoinToken) error {
		ctx, end := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- server.Run(ctx, cfg, slog.New(slog.NewJSONHandler(t.Output(), nil))) }()
		conn, err := socket.Client(filepath.Join(cfg.DataDir, server.SetupSocket))
		if err != nil {
			t.Fatal(err)
		}
		_, err = conclavev1.NewSetupClient(conn).UseJoinToken(ctx, &conclavev1.UseJoinTokenRequest{Token: token.String()}, grpc.WaitForReady(true))
		end()
		if failed := errors.Join(conn.Close(), <-ended); failed != nil {
			t.Fatal(failed)
		}
		return err
	}
	if err := join(token); err == nil || members() != 2 {
		t.Fatalf("the answer was not lost: %v", err)
	}
	token.Addresses = addresses
	if err := join(token); err != nil {
		t.Errorf("the second try: %v", err)
	}
}
