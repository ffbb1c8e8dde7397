package main

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/version"
)

// olderServer lists its mounts, and lacks every route. Most callers get a denial for that.
type olderServer struct {
	warningServer
	version            string
	noRoute, noField   bool
	statuses, requests atomic.Int32
}

func (s *olderServer) Status(context.Context, *conclavev1.StatusRequest) (*conclavev1.StatusResponse, error) {
	s.statuses.Add(1)
	return &conclavev1.StatusResponse{Version: s.version, Initialized: true}, nil
}

func (s *olderServer) Call(_ context.Context, in *conclavev1.CallRequest) (*conclavev1.CallResponse, error) {
	s.requests.Add(1)
	if s.noRoute {
		detail := &conclavev1.Error{Reason: string(client.ErrNotFound), Message: "unsupported path", Code: string(client.ErrNoRoute), Details: map[string]string{"path": in.Path}}
		return nil, must(status.New(codes.NotFound, detail.Message).WithDetails(detail)).Err()
	}
	if s.noField {
		detail := &conclavev1.Error{Reason: string(client.ErrInvalid), Message: `unknown field "reject_skips"; valid fields: set`}
		return nil, must(status.New(codes.InvalidArgument, detail.Message).WithDetails(detail)).Err()
	}
	return nil, status.Error(codes.PermissionDenied, "permission denied")
}

func (s *olderServer) IssueCertificate(context.Context, *conclavev1.IssueCertificateRequest) (*conclavev1.IssueCertificateResponse, error) {
	s.requests.Add(1)
	return nil, status.Error(codes.PermissionDenied, "permission denied")
}

func (s *olderServer) RestoreSnapshot(conclavev1.Sys_RestoreSnapshotServer) error {
	s.requests.Add(1)
	return status.Error(codes.PermissionDenied, "permission denied")
}

func (s *olderServer) run(t *testing.T, line string) (output string, err error) {
	c := exec.CommandContext(t.Context(), "conclave", strings.Fields(line)...)
	c.Dir, c.Env = t.TempDir(), []string{"XDG_CONFIG_HOME=" + saveContext(t, startStub(t, s)), "PATH=" + os.Getenv("PATH")}
	if err := os.WriteFile(c.Dir+"/snapshot", []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := c.CombinedOutput()
	return string(out), err
}

func TestUnsupportedServerIsNamed(t *testing.T) {
	t.Parallel()
	const step = "does not support the server (version 0.6.0-dev); upgrade the server"
	// The value says whether the command must check the version before its first request.
	for line, checksFirst := range map[string]bool{
		"team activity web": false,
		"env token create --service web/orders --env prod --name hosting": false,
		"audit tail": true,
		"env rotate KEY --service web/orders --env prod --yes":        true,
		"env schedule KEY --service web/orders --env prod":            true,
		"operator cert issue ann --operator --entity ann --out certs": true,
		"operator snapshot restore snapshot --missing-only --yes":     true,
	} {
		unsupported, supported := &olderServer{version: "0.6.0-dev"}, &olderServer{version: "0.7.0-dev+b89d430"}
		out, err := unsupported.run(t, line)
		if sent := unsupported.requests.Load(); err == nil || !strings.Contains(out, step) || (sent == 0) != checksFirst {
			t.Errorf("%s sent %d requests to 0.6.0: %v\n%s", line, sent, err, out)
		}
		if out, _ := supported.run(t, line); !strings.Contains(out, "permission denied") || strings.Contains(out, "upgrade") {
			t.Errorf("%s with 0.7.0: %s", line, out)
		}
	}
	if out, err := (&olderServer{version: "0.6.0-dev"}).run(t, "status"); err != nil || !strings.Contains(out, step) {
		t.Errorf("status: %v\n%s", err, out)
	}
}

func TestMissingRouteOfAnOlderServer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ server, line, want string }{
		{"0.7.0-dev", "team list", "does not support `conclave team list`; upgrade the server"},
		{"0.7.0-dev", "read sys/typo", "conclave: unsupported path"},
		{version.Number, "team list", "conclave: unsupported path"},
	} {
		if out, _ := (&olderServer{version: c.server, noRoute: true}).run(t, c.line); !strings.Contains(out, c.want) {
			t.Errorf("%s with %s: %s", c.line, c.server, out)
		}
	}
}

func TestUnknownFieldOfAnOlderServer(t *testing.T) {
	t.Parallel()
	for server, isOlder := range map[string]bool{"0.7.0-dev": true, version.Number: false} {
		out, _ := (&olderServer{version: server, noField: true}).run(t, "team list")
		if !strings.Contains(out, "reject_skips") || strings.Contains(out, "upgrade the server") != isOlder {
			t.Errorf("with %s: %s", server, out)
		}
	}
}

func TestSuccessNeedsNoRequestForTheVersion(t *testing.T) {
	t.Parallel()
	s := &olderServer{version: "0.7.0-dev"}
	if out, err := s.run(t, "mount list"); err != nil || s.statuses.Load() > 0 {
		t.Errorf("%d requests for the status: %v\n%s", s.statuses.Load(), err, out)
	}
}
