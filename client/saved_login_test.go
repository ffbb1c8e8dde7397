package client_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

const loginTTL = 100 * time.Second

// tokenServer is a node with one token.
type tokenServer struct {
	mu       sync.Mutex
	expires  time.Time
	failure  error
	renewals int
}

func (s *tokenServer) handle(_ context.Context, c call) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !time.Now().Before(s.expires):
		return nil, refusal(codes.Unauthenticated, "unauthenticated", "expired")
	case c.Method == conclavev1.Auth_LookupToken_FullMethodName:
		return &conclavev1.LookupTokenResponse{TtlSeconds: uint64(time.Until(s.expires).Seconds())}, nil
	case c.Method != conclavev1.Auth_RenewToken_FullMethodName:
		return put(1), nil
	case c.Header.Get("conclave-idempotency-key")[0] == "the command's":
		return nil, refusal(codes.InvalidArgument, "invalid", "the key belongs to another request")
	}
	if s.renewals++; s.failure == nil {
		s.expires = time.Now().Add(loginTTL)
	}
	return new(conclavev1.LoginResponse), s.failure
}

// Each case runs a command every 5 seconds, for two TTLs.
func TestSavedLoginsAreRenewedOnUse(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		method, token                 string
		age, extended                 time.Duration
		failure                       error
		unwritable                    bool
		successes, renewals, warnings int
	}{
		"active":              {successes: 40, renewals: 20},
		"old password login":  {method: "userpass", age: 13 * time.Hour, successes: 40, renewals: 19},
		"OIDC stops":          {method: "oidc", age: 12*time.Hour - 30*time.Second, successes: 24, renewals: 2},
		"clock was set back":  {age: -time.Hour, successes: 40, renewals: 19},
		"another token":       {token: "other", successes: 19},
		"extended by hand":    {extended: time.Hour, successes: 40},
		"no file for renewal": {unwritable: true, successes: 40, renewals: 20},
		"rejected":            {failure: refusal(codes.FailedPrecondition, "precondition", "changed"), successes: 19, renewals: 9, warnings: 9},
		"denied":              {failure: refusal(codes.PermissionDenied, "denied", "no policy"), successes: 19, renewals: 9},
		"failed":              {failure: refusal(codes.Internal, "internal", "broken"), successes: 19, renewals: 18},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, server := newFakeCluster(t), &tokenServer{expires: time.Now().Add(loginTTL + x.extended), failure: x.failure}
				file, err := client.WriteContext(filepath.Join(t.TempDir(), "context"), client.Config{
					Addresses: []string{f.node(server.handle).address}, CA: f.pem(), Token: "saved",
					Login: &client.SavedLogin{Method: x.method, Time: time.Now().Add(-x.age), TTLSeconds: uint64(loginTTL.Seconds())},
				})
				if err == nil && x.unwritable {
					err = os.MkdirAll(file+".renewed/occupied", 0o700)
				}
				if err != nil {
					t.Fatal(err)
				}
				successes, warnings := 0, 0
				ctx := client.WithWarnings(client.WithIdempotencyKey(t.Context(), "the command's"), func(string) { warnings++ })
				for range 40 {
					<-time.After(5 * time.Second)
					config, err := client.ReadContext(file)
					if err != nil {
						t.Fatal(err)
					}
					if x.token != "" {
						config.Token = x.token
					}
					c := f.client(config)
					if _, err := conclavev1.NewKVClient(c.Conn()).Put(ctx, new(conclavev1.PutRequest)); err == nil {
						successes++
					}
					_ = c.Close()
				}
				if synctest.Wait(); successes != x.successes || server.renewals != x.renewals || warnings != x.warnings {
					t.Errorf("%d successes, %d renewals and %d warnings, want %+v", successes, server.renewals, warnings, x)
				}
			})
		})
	}
}
