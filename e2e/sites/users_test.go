//go:build accept && linux

package sites

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/history"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// users are the clients of a cluster that meets faults, some for each guarantee. They call at a
// slow pace, so that several clusters fit on a small machine.
type users struct {
	*writers
	loads   map[string]*load.Load
	traffic *history.Traffic
	http    *httpClient
	target  *target

	mu sync.Mutex // of all below
	// written is when each write was acknowledged, in order.
	written []time.Time
	// secrets may be in no file, and names in the audit log alone.
	secrets, names []string
	loans          []loan
	violations     []string
}

func startUsers(b *bed) *users {
	u := &users{writers: newWriters(b), loads: map[string]*load.Load{}, traffic: history.NewTraffic(), http: newHTTPClient(b), target: newTarget(b)}
	u.secrets = append([]string{b.RootToken}, b.Shares...)
	for _, n := range b.Nodes {
		u.traffic.Add(n.ID, b.Client(n).KV(""))
	}
	u.repeat("calls", len(b.Nodes), 200*time.Millisecond, u.traffic.Do)
	u.repeat("writes", len(b.Sites), 200*time.Millisecond, func(ctx context.Context, worker, i int) error {
		err := u.in[b.Sites[worker]].Do(ctx, worker, i)
		if err == nil {
			u.note(func() { u.written = append(u.written, time.Now()) })
		}
		return err
	})
	u.readStale()
	u.revokeTokens()
	u.takeLeases()
	u.rotate()
	return u
}

// repeat lets workers make a call again and again. One that returns nil has shown something.
func (u *users) repeat(name string, workers int, pause time.Duration, call func(ctx context.Context, worker, i int) error) {
	u.loads[name] = load.Start(workers, func(ctx context.Context, worker, i int) error {
		if i > 0 && !sleep.For(ctx, pause) {
			return ctx.Err()
		}
		return call(ctx, worker, i)
	})
	u.t.Cleanup(u.loads[name].Stop)
}

func (u *users) stop() {
	for _, l := range u.loads {
		l.Stop()
	}
}

func (u *users) note(change func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	change()
}

func (u *users) violated(format string, args ...any) {
	u.note(func() {
		u.violations = append(u.violations, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
	})
}

// canary returns a text that exists nowhere else, and adds it to a list.
func (u *users) canary(list *[]string) string {
	text := rand.Text()
	u.note(func() { *list = append(*list, text) })
	return text
}

// awaitWrite waits until the cluster takes writes.
func (u *users) awaitWrite() { u.await("writes", u.loads["writes"].Done()+len(u.Sites)+1) }

// awaitAll waits until each kind of user has had something to judge.
func (u *users) awaitAll() {
	for name := range u.loads {
		u.await(name, 1)
	}
}

func (u *users) await(name string, calls int) {
	u.t.Helper()
	testwait.Within(u.t, 2*time.Minute, func() error {
		if l := u.loads[name]; l.Done() < calls {
			failures := l.Failures()
			return fmt.Errorf("%s do not succeed: %v", name, failures[max(0, len(failures)-3):])
		}
		return nil
	})
}

// judge fails the test for each guarantee that was broken. The cluster is whole and the users have
// stopped.
func (u *users) judge(found *tally, isolations []isolation) {
	if err := u.traffic.Recorder.Check(2 * time.Minute); err != nil {
		u.violated("G1: %v", err)
	}
	found.calls, found.stale = u.traffic.Recorder.Len(), u.loads["stale reads"].Done()
	found.writes = u.mustKeep()
	u.judgeSilence(isolations)
	found.refusals = u.loads["uses of revoked tokens"].Done()
	found.leases, found.late = u.judgeLeases()
	found.rotated, found.looks = u.judgeRotation(), u.loads["checks of the password"].Done()
	for _, n := range u.Nodes { // so that the files are at rest
		n.Kill()
	}
	found.answers = u.judgeAudit()
	found.canaries = u.judgeFiles()
	found.violations = len(u.violations)
	for _, v := range u.violations[:min(len(u.violations), 20)] {
		u.t.Error(v)
	}
}
