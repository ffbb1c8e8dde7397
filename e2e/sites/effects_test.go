//go:build accept && linux

package sites

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// target is the system outside of the cluster: it has a password that is rotated, and takes back
// what leases cover. Each site reaches it whatever is cut, so a deposed leader does too.
type target struct {
	mu sync.Mutex
	// passwords are all that it has taken, the current one last.
	passwords []string
	sequence  uint64
	returned  map[string]time.Time
}

// targetAddress is in the loopback network of each site, which nobody else has.
const targetAddress = "127.0.0.1:9000"

func newTarget(b *bed) *target {
	s := &target{returned: map[string]time.Time{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /rotate", s.rotate)
	mux.HandleFunc("POST /return", s.takeBack)
	server := &http.Server{Handler: mux}
	b.t.Cleanup(func() { _ = server.Close() })
	for _, site := range b.Sites {
		l, err := site.Listen(targetAddress)
		if err != nil {
			b.t.Fatal(err)
		}
		go func() { _ = server.Serve(l) }()
	}
	return s
}

// rotate is a step of a rotation. It refuses requests that are late, as docs/secrets/rotation.md
// asks.
func (s *target) rotate(w http.ResponseWriter, r *http.Request) {
	var in struct {
		ID, Step         string
		Sequence         uint64
		Current, Pending struct{ Password string }
	}
	err := json.NewDecoder(r.Body).Decode(&in)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil || in.Sequence < s.sequence || in.Step == "test" && in.Pending.Password != s.passwords[len(s.passwords)-1] {
		w.WriteHeader(http.StatusConflict)
		return
	}
	switch s.sequence = in.Sequence; in.Step {
	case "set":
		s.passwords = append(s.passwords, in.Pending.Password)
	case "undo":
		s.passwords = append(s.passwords, in.Current.Password)
	}
	_ = json.NewEncoder(w).Encode(fields{"id": in.ID, "pending": fields{"password": in.Pending.Password}})
}

func (s *target) history() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.passwords)
}

func (s *target) takeBack(w http.ResponseWriter, r *http.Request) {
	thing, _ := io.ReadAll(r.Body)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, again := s.returned[string(thing)]; !again {
		s.returned[string(thing)] = time.Now()
	}
	w.WriteHeader(http.StatusNoContent)
}

func (s *target) returnOf(thing string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.returned[thing]
}

// loan is a lease. It expires within the span, which is as long as the call that created it.
type loan struct {
	thing string
	span
}

func (u *users) takeLeases() {
	u.must("write", "sys/mounts/loan", fields{"type": "loan"})
	u.must("write", "loan/config", fields{"url": "http://" + targetAddress + "/return"})
	u.repeat("leases", 2, 500*time.Millisecond, func(ctx context.Context, _, i int) error {
		var out struct{ Data struct{ Thing string } }
		seconds, began := 1+i%testsize.Rounds(8, 1), time.Now()
		err := u.http.anywhere(ctx, "GET", fmt.Sprint("loan/for/", seconds), nil, &out)
		if ttl := time.Duration(seconds) * time.Second; err == nil {
			u.note(func() { u.loans = append(u.loans, loan{out.Data.Thing, span{began.Add(ttl), time.Now().Add(ttl)}}) })
		}
		return err
	})
}

// judgeLeases holds G4: no lease is revoked early, and none more than 5 s late besides elections.
func (u *users) judgeLeases() (count int, late time.Duration) {
	testwait.Within(u.t, 2*time.Minute, func() error {
		if i := slices.IndexFunc(u.loans, func(l loan) bool { return u.target.returnOf(l.thing).IsZero() }); i >= 0 {
			return fmt.Errorf("G4: a lease that expired at %s is not revoked", u.loans[i].until.Format(time.TimeOnly))
		}
		return nil
	})
	for _, l := range u.loans {
		at := u.target.returnOf(l.thing)
		over := at.Sub(l.until) - u.leaderless(span{l.until, at})
		if at.Before(l.from) {
			u.violated("G4: a lease was revoked at %s, %v early", at.Format("15:04:05.000"), l.from.Sub(at))
		} else if over > testsize.Deadline(u.t, 5*time.Second) {
			u.violated("G4: a lease was revoked at %s, %v late besides elections", at.Format("15:04:05.000"), over)
		}
		late = max(late, over)
	}
	return len(u.loans), late
}

// leaderless is the part of a span that lies in gaps of over a second between the writes of all
// sites.
func (u *users) leaderless(s span) (sum time.Duration) {
	for i := 1; i < len(u.written); i++ {
		if from, until := u.written[i-1], u.written[i]; until.Sub(from) > time.Second {
			sum += max(0, min(until.Sub(s.from), s.until.Sub(s.from))-max(from.Sub(s.from), 0))
		}
	}
	return sum
}

// rotate has the password of the target rotated again and again, and checks G7 meanwhile.
func (u *users) rotate() {
	first := u.canary(&u.secrets)
	u.target.passwords = []string{first}
	u.must("write", "sys/webhooks/target", fields{"url": "http://" + targetAddress + "/rotate", "allow_loopback": true})
	policy := &conclavev1.RotationPolicy{Name: "key", Path: "secret/key", Rotator: "webhook", Webhook: "target", MaxAgeSeconds: 86400, GraceSeconds: 1}
	if err := u.Client().Rotation().WritePolicy(u.t.Context(), policy); err != nil {
		u.t.Fatal(err)
	}
	u.must("write", "secret/data/key", fields{"data": fields{"password": first}})
	u.must("write", "secret/metadata/key", fields{"class": "password"})
	u.repeat("rotations", 2, 2*time.Second, func(ctx context.Context, _, _ int) error {
		return u.http.anywhere(ctx, "POST", "sys/rotation/rotate/secret/key", fields{"compromised": false}, nil)
	})
	u.repeat("checks of the password", len(u.Sites), 500*time.Millisecond, func(ctx context.Context, worker, _ int) error {
		return u.checkPassword(ctx, u.nodesIn(u.Sites[worker])[0])
	})
}

// checkPassword holds G7: the target takes the pending or the current value. A value goes from the
// first stage to the second, so reads in this order cannot miss it.
func (u *users) checkPassword(ctx context.Context, n *harness.Node) error {
	before := u.target.history()
	for _, stage := range []string{"pending", "current"} {
		var out struct {
			Data struct{ Data struct{ Password string } }
		}
		err := u.http.call(ctx, n, u.RootToken, "GET", "secret/data/key?stage="+stage, nil, &out)
		if err != nil && !errors.Is(err, status(http.StatusNotFound)) {
			return err
		}
		if out.Data.Data.Password == before[len(before)-1] {
			return nil
		}
	}
	if len(u.target.history()) != len(before) {
		return errors.New("the password has changed meanwhile")
	}
	u.violated("G7: the target takes a password that %s has neither as the pending nor as the current one", n.ID)
	return nil
}

// judgeRotation waits until the last rotation has ended, and counts the passwords that were set.
func (u *users) judgeRotation() int {
	rotation := u.Client().Rotation()
	testwait.Within(u.t, 2*time.Minute, func() error {
		why, err := rotation.Why(u.t.Context(), "secret/key")
		if err == nil && why.State.Step != "" {
			err = fmt.Errorf("G7: the rotation stays at step %s", why.State.Step)
		}
		return errors.Join(err, u.checkPassword(u.t.Context(), u.Nodes[0]))
	})
	passwords := slices.Compact(u.target.history())
	if len(passwords) == 1 {
		u.violated("G7: the password was never rotated")
	}
	u.secrets = append(u.secrets, passwords...)
	return len(passwords) - 1
}
