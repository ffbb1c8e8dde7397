package core_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// safe is one outside of the cluster, whose code changes from time to time. The state has the code
// that counts and the one that will.
type safe struct {
	mu   sync.Mutex
	code string
	// guests are until when they may enter.
	guests map[string]time.Time
	// jammed fails all changes of a kind.
	jammed string
	// rejects makes those failures rejections.
	rejects bool
	// pair says that the code before works, too.
	pair bool
	// before is called ahead of each change of the code.
	before func()
}

func (d *safe) do(kind string, change func(call *engine.Call, data string)) engine.Effect {
	return func(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
		return func(context.Context, engine.Fence) error {
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.jammed == kind && d.rejects {
				return engine.Reject(fault.New(fault.Precondition, "the safe is jammed"))
			}
			if d.jammed == kind {
				return fault.New(fault.Unavailable, "the safe is jammed")
			}
			change(call, string(data))
			return nil
		}, nil
	}
}

func (d *safe) rotate(ctx context.Context, call *engine.Call, backup bool) error {
	code, err := engine.NewPassword(ctx, call, "code", "")
	if err != nil {
		return err
	}
	call.Tx.Put("next", &engine.Record{Value: []byte(code)})
	call.Intent = &engine.Intent{Kind: "code", Subject: "safe", Data: []byte(code), Backup: backup}
	engine.Plan(call.Tx, call.Now.Add(time.Hour), "code")
	return nil
}

func (d *safe) engine() engine.Engine {
	nothing := new(conclavev1.Nothing)
	return engine.Engine{
		Type: "safe",
		Routes: []engine.Route{
			engine.Handle(engine.Write, "turn/*", "change the code", func(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
				return nothing, d.rotate(ctx, call, call.Path == "saved")
			}),
			engine.Handle(engine.Read, "code", "show the code", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
				now, _, _ := call.Tx.Get("now")
				next, pending, err := call.Tx.Get("next")
				if err != nil || now == nil {
					return nil, errors.Join(err, errors.New("there is no code"))
				}
				if !pending {
					next = new(engine.Record)
				}
				return engine.JSON(map[string]string{"now": string(now.Value), "next": string(next.Value)})
			}),
			engine.Handle(engine.Read, "guest", "let a guest in", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
				call.Intent = &engine.Intent{Kind: "enter", Subject: "guest", Data: []byte("guest")}
				call.Lease = &engine.Lease{TTL: time.Hour, Renewable: true, End: engine.Intent{Kind: "leave", Subject: "guest", Data: []byte("guest")}, Renew: "stay"}
				return nothing, nil
			}),
		},
		Effects: map[string]engine.Effect{
			"enter": d.do("enter", func(call *engine.Call, who string) { d.guests[who] = call.Expires }),
			"stay":  d.do("stay", func(call *engine.Call, who string) { d.guests[who] = call.Expires }),
			"leave": d.do("leave", func(_ *engine.Call, who string) { delete(d.guests, who) }),
			"code": d.do("code", func(_ *engine.Call, code string) {
				if d.before != nil {
					d.before()
				}
				d.code = code
			}),
		},
		Settled: func(call *engine.Call, in *engine.Intent, _ bool) error {
			if in.Kind == "code" {
				call.Tx.Put("now", &engine.Record{Value: in.Data})
				call.Tx.Delete("next")
			}
			return nil
		},
		Withdrawn: func(call *engine.Call, _ *engine.Intent, certain bool) error {
			if certain {
				call.Tx.Delete("next")
			}
			return nil
		},
		Due: func(ctx context.Context, call *engine.Call) error { return d.rotate(ctx, call, false) },
		Credentials: &engine.Credentials{
			Scan: engine.NamesBelow("now"),
			Get: func(call *engine.Call) (*engine.Entry, error) {
				if _, there, err := call.Tx.Get(call.Path); !there {
					return nil, err
				}
				return &engine.Entry{Kind: "code", Alternates: d.pair, Can: engine.Rotate}, nil
			},
			Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
			Changes:   func(name string) string { return "turn/" + name },
			Steps: &engine.Steps{Set: func(ctx context.Context, call *engine.Call, _ engine.Rotation) error {
				return d.rotate(ctx, call, false)
			}},
		},
	}
}

func setUpSafe(t *testing.T) (*stage, *safe) {
	d := &safe{guests: map[string]time.Time{}}
	s := setUp(t, d.engine()).unseal()
	s.op(engine.Write, "sys/mounts/safe", `{"type": "safe"}`)
	return s, d
}

// codes are the one that counts and the one that will.
func (s *stage) codes() (now, next string) {
	out := s.op(engine.Read, "safe/code", "")
	return out["now"].(string), out["next"].(string)
}

// What a change has come to is in the state with the change itself, and both values before that.
func TestBothValuesAreKnownUntilAChangeIsSettled(t *testing.T) {
	t.Parallel()
	s, d := setUpSafe(t)
	s.op(engine.Write, "safe/turn/now", "")
	first, next := s.codes()
	if first != d.code || next != "" {
		t.Errorf("the state has %q and %q, the safe %q", first, next, d.code)
	}
	d.jammed = "code"
	if _, err := s.as("", engine.Write, "safe/turn/now", ""); !fault.Is(err, fault.Unknown) {
		t.Errorf("a safe that is jammed: %v", err)
	}
	now, next := s.codes()
	if now != first || next == "" || next == first {
		t.Errorf("the state has %q and %q while the safe is jammed", now, next)
	}
	d.mu.Lock()
	d.jammed = ""
	d.mu.Unlock()
	stop := s.runJobs()
	defer stop()
	testwait.Eventually(t, func() error {
		if now, pending := s.codes(); now != next || pending != "" {
			return fmt.Errorf("the state has %q and %q", now, pending)
		}
		return nil
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.code != next {
		t.Errorf("the safe has another code than the state")
	}
}

// tick lets time go on for the leader.
func (s *stage) tick(d time.Duration) { s.node.clock = s.node.clock.Add(d) }

func TestWhatIsDueIsDone(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s, d := setUpSafe(t)
		s.op(engine.Write, "safe/turn/now", "")
		first := d.code
		s.tick(time.Hour)
		stop := s.runJobs()
		defer stop()
		testwait.Eventually(t, func() error {
			if now, next := s.codes(); now == first || next != "" {
				return fmt.Errorf("the code has changed: %v, another one is on its way: %v", now != first, next != "")
			}
			return nil
		})
	})
}

// A restore would lock the cluster out if no archive had the new value.
func TestArchiveIsSavedBeforeTheChange(t *testing.T) {
	t.Parallel()
	s, d := setUpSafe(t)
	if _, err := s.as("", engine.Write, "safe/turn/saved", ""); !fault.Is(err, fault.Precondition) || d.code != "" {
		t.Errorf("without a place for archives: %v", err)
	}
	dir := t.TempDir()
	s.op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": "24h", "keep": 5, "directory": %q}`, dir))
	var before []string
	d.before = func() { before = filesIn(t, dir) }
	s.op(engine.Write, "safe/turn/saved", "")
	if len(before) != 1 {
		t.Errorf("the archives before the change are %v", before)
	}
	s.tick(time.Second) // archives are named by their time
	s.op(engine.Write, "safe/turn/saved", "")
	if len(before) != 2 {
		t.Errorf("the archives before the second change are %v", before)
	}
}

func filesIn(t *testing.T, dir string) (names []string) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Error(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	return names
}

// The target holds to the end of a lease by itself, and so it has to know the new one. A target
// that does not take it loses the account all the same.
func TestRenewalReachesTheTarget(t *testing.T) {
	t.Parallel()
	for _, jammed := range []string{"", "stay"} {
		s, d := setUpSafe(t)
		l, err := s.give("safe/guest")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		began := s.node.clock
		if left := d.guests["guest"].Sub(began).Round(time.Minute); left != time.Hour {
			t.Errorf("the safe lets a guest in for %v", left)
		}
		s.tick(30 * time.Minute)
		d.jammed = jammed
		s.op(engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, l.Id))
		if until := d.guests["guest"].Sub(began).Round(time.Minute); (until == 90*time.Minute) != (jammed == "") {
			t.Errorf("jammed %q, the safe lets the guest in for %v", jammed, until)
		}
		s.op(engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Id))
		if len(d.guests) != 0 {
			t.Errorf("jammed %q: the guest stays", jammed)
		}
	}
}
