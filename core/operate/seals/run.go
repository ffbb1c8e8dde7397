package seals

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// checkEvery is the time between two checks of a seal that works.
	checkEvery = 10 * time.Minute
	// patience bounds one attempt to unseal, and one check.
	patience = 30 * time.Second
	tick     = 250 * time.Millisecond
)

var (
	unsealPauses = backoff.Pauses{First: 500 * time.Millisecond, Max: 15 * time.Second}
	checkPauses  = backoff.Pauses{First: time.Second, Max: time.Minute}
)

// phase is everything whose change makes the node start over with its seals.
type phase struct {
	sealed, ordered, removed bool
	// list and params are the revisions of the list of seals and of the key shares.
	list, params uint64
}

func (s *Store) phase() phase {
	now := s.Host.State()
	list, _ := now.Get(fsm.Open(state.OpenSeals))
	if list.Revision == 0 {
		return phase{}
	}
	params, _ := now.Get(fsm.Open(state.OpenParams))
	_, ordered := now.Get(state.SealOrder)
	return phase{s.Unsealer.Sealed(), ordered, s.Unsealer.RemovedIn(now), list.Revision, params.Revision}
}

// Run uses the seals while the node is sealed, and maintains its files while it is unsealed. Each
// seal has its own goroutine, so that one that hangs delays no other.
func (s *Store) Run(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()
	var current phase
	stop := func() {}
	_, err := os.Stat(s.Dir)
	untidy, caughtUp := err == nil, false
	for ticks := 0; sleep.About(ctx, tick); ticks++ {
		if p := s.phase(); p != current {
			stop()
			current, untidy, ticks = p, true, 0
			stop = s.start(ctx, p, &workers)
		}
		// A restarted node replays its log, where an order to seal that was lifted long ago would
		// destroy the files that it is about to need.
		if untidy && !caughtUp && !current.removed {
			caughtUp = s.catchUp(ctx)
		}
		if untidy && (caughtUp || current.removed) {
			untidy = !s.tidy()
		}
		if current.list != 0 && ticks%4 == 0 {
			s.raiseSharesAlarm()
		}
	}
	stop()
	// An operator who seals the cluster may shut the node down before the next tick.
	if p := s.phase(); p.removed || p.ordered && caughtUp {
		s.tidy()
	}
}

func (s *Store) catchUp(ctx context.Context) bool {
	if s.Host.Node().Leader() == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, _, err := s.Host.Node().View(ctx)
	return err == nil
}

// tidy removes the files of former root keys and removed seals, or all after an order to seal or
// the removal of the node.
func (s *Store) tidy() (done bool) {
	alarm := ""
	err := s.remove(func(now *fsm.State, n fileName) bool { return !s.isWanted(now, n) })
	if err != nil {
		alarm = fmt.Sprintf("%s cannot remove obsolete copies of the root key: %v", s.Node, err)
	}
	s.Host.Node().Alarm(filesAlarm, alarm)
	return err == nil
}

// start starts the work of a phase.
func (s *Store) start(ctx context.Context, p phase, workers *sync.WaitGroup) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	all := s.track(p, listed(s.Host.State()))
	if p.ordered || p.removed {
		return stop
	}
	for _, h := range all {
		if p.sealed {
			workers.Go(func() { s.keepUnsealing(ctx, h) })
		} else {
			workers.Go(func() { s.keepChecking(ctx, h) })
			workers.Go(func() { s.keepRenewing(ctx, h) })
		}
	}
	return stop
}

func (s *Store) keepUnsealing(ctx context.Context, h *health) {
	for failures := 0; ctx.Err() == nil; {
		err := s.unsealWith(ctx, h.name)
		if err == nil || errors.Is(err, unseal.ErrNoColdStart) || ctx.Err() != nil {
			sleep.For(ctx, tick/2)
			continue
		}
		s.record(h, outcome{problem: err})
		failures++
		sleep.For(ctx, unsealPauses.Jittered(failures))
	}
}

// unsealWith makes one attempt to unseal the node with a seal.
func (s *Store) unsealWith(ctx context.Context, name string) error {
	// This comes first also without a file: the followers depend on the leader's call.
	now, err := s.Unsealer.ColdStart(ctx)
	if err != nil {
		return err
	}
	configured, _, err := s.find(name)
	if err != nil {
		return err
	}
	err = ErrNoFile
	for _, n := range s.candidates(now, name) {
		if err = s.unsealFrom(ctx, configured, n); err == nil || errors.Is(err, unseal.ErrNoColdStart) {
			return err
		}
		if errors.Is(err, unseal.ErrSuperseded) { // the node must stay sealed when that member is down
			return errors.Join(err, s.remove(func(*fsm.State, fileName) bool { return true }))
		}
	}
	return err
}

func (s *Store) unsealFrom(ctx context.Context, configured Configured, n fileName) error {
	file, err := s.read(n, s.binding(n.seal))
	if err != nil {
		return err
	}
	soon, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	root, err := file.Open(soon, configured)
	if err == nil {
		err = s.Unsealer.OpenCold(ctx, root, func(now *fsm.State) error {
			if !s.isWanted(now, n) {
				return unseal.ErrNoColdStart
			}
			return s.Host.Note("seals/unsealed", audit.Field{Name: "seal", Value: n.seal}, audit.Field{Name: "type", Value: configured.Type},
				audit.Field{Name: "generation", Value: strconv.Itoa(int(n.generation))})
		})
	}
	if err == nil {
		s.Host.Logger().Info("a seal has unsealed the node", "seal", n.seal)
	}
	return s.naming(n, err)
}

func (s *Store) keepChecking(ctx context.Context, h *health) {
	s.check(ctx, h, patience)
	for {
		pause := checkEvery
		if failures := s.failures(h); failures > 0 {
			pause = checkPauses.Jittered(failures)
		}
		select {
		case <-ctx.Done():
			return
		case <-h.checked: // an operator has requested a check
		case <-time.After(pause):
			s.check(ctx, h, patience)
		}
	}
}
