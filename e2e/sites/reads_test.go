//go:build accept && linux

package sites

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// readStale changes one secret all the while and reads it at the replicas. By G1 an answer is 5 s
// old at most, and has each version that was acknowledged longer ago than the age that it states.
func (u *users) readStale() {
	path := u.canary(&u.names)
	u.must("write", "secret/data/"+path, fields{"data": fields{"value": u.canary(&u.secrets)}})
	acknowledged := map[uint32]time.Time{}
	u.repeat("new versions", 2, 200*time.Millisecond, func(ctx context.Context, _, _ int) error {
		var out struct{ Data struct{ Version uint32 } }
		err := u.http.anywhere(ctx, "POST", "secret/data/"+path, fields{"data": fields{"value": u.canary(&u.secrets)}}, &out)
		if err == nil {
			u.note(func() { acknowledged[out.Data.Version] = time.Now() })
		}
		return err
	})
	replicas := slices.DeleteFunc(slices.Clone(u.Nodes), func(n *harness.Node) bool { return !n.Replica })
	var stores []*client.KV
	for _, n := range replicas {
		stores = append(stores, u.staleReader(n, ""))
	}
	u.repeat("stale reads", len(stores), 200*time.Millisecond, func(ctx context.Context, worker, _ int) error {
		ctx, cancel := context.WithTimeout(client.WithStale(ctx, time.Hour), 5*time.Second)
		defer cancel()
		began := time.Now()
		s, err := stores[worker].Get(ctx, path)
		if err != nil {
			return err
		}
		missed := false
		u.note(func() {
			for version, at := range acknowledged {
				missed = missed || version > s.Version && at.Before(began.Add(-s.Age))
			}
		})
		if missed || s.Age > 5*time.Second {
			u.violated("G1: %s answers with version %d and an age of %v; it lacks an older write: %v", replicas[worker].ID, s.Version, s.Age, missed)
		}
		if s.Age == 0 {
			return errors.New("the answer is not stale")
		}
		return nil
	})
}

// revokeTokens revokes tokens that all nodes have had time to receive. Each node is shown the token
// whose revocation was acknowledged last, which by G3 none takes, and a valid one for judgeSilence.
func (u *users) revokeTokens() {
	var revoked atomic.Pointer[string]
	valid := make(chan string, 4)
	u.repeat("new tokens", 2, 200*time.Millisecond, func(ctx context.Context, _, _ int) error {
		var out struct {
			Auth struct {
				Token string `json:"client_token"`
			}
		}
		if err := u.http.anywhere(ctx, "POST", "auth/token/create", fields{"policies": []string{"default"}, "ttl": "1h"}, &out); err != nil {
			return err
		}
		u.note(func() { u.secrets = append(u.secrets, out.Auth.Token) })
		select {
		case valid <- out.Auth.Token:
		case <-ctx.Done():
		}
		return nil
	})
	u.repeat("revocations", 2, time.Second, func(ctx context.Context, _, _ int) error {
		select {
		case token := <-valid:
			err := u.http.anywhere(ctx, "POST", "auth/token/revoke", fields{"token": token}, nil)
			if err == nil {
				revoked.Store(&token)
			}
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	use := func(ctx context.Context, node int, token string) error {
		ctx, cancel := context.WithTimeout(ctx, 1500*time.Millisecond) // so that calls begin in all phases of a cut
		defer cancel()
		return u.http.call(ctx, u.Nodes[node], token, "GET", "auth/token/lookup-self", nil, nil)
	}
	u.repeat("uses of valid tokens", len(u.Nodes), 500*time.Millisecond, func(ctx context.Context, worker, _ int) error {
		return use(ctx, worker, u.RootToken)
	})
	u.repeat("uses of revoked tokens", len(u.Nodes), 500*time.Millisecond, func(ctx context.Context, worker, _ int) error {
		token := revoked.Load()
		if token == nil {
			return errors.New("no token is revoked yet")
		}
		err := use(ctx, worker, *token)
		if err == nil {
			u.violated("G3: %s takes a token after its revocation was acknowledged", u.Nodes[worker].ID)
		}
		if errors.Is(err, status(http.StatusForbidden)) {
			return nil
		}
		return err
	})
}

// judgeSilence holds G3 against nodes without a majority: they answer no call that begins more than
// 2 s after the cut.
func (u *users) judgeSilence(isolations []isolation) {
	for _, cut := range isolations {
		for _, a := range u.http.answers {
			if a.node.Site == cut.site && a.from.After(cut.from.Add(2*time.Second)) && a.until.Before(cut.until) {
				u.violated("G3: %s has answered a call of %s that began %v after it was cut off", a.node.ID, a.path, a.from.Sub(cut.from))
			}
		}
	}
}
