//go:build accept && linux

// Package rights asks a cluster and a reference the same questions: who may do what, after anything
// that can happen to an identity. The reference is written from the documentation alone.
package rights

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// sequence is what has happened to a cluster, and what the product has answered.
type sequence struct {
	seed  uint64
	steps []step
	got   []answer
}

// differs is where the product and the reference disagree.
type differs struct {
	sequence
	want answer
}

func (d *differs) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d\n", d.seed)
	for i, s := range d.steps {
		fmt.Fprint(&b, s)
		if i < len(d.got)-1 && d.got[i].outcome == refused {
			fmt.Fprint(&b, "    # denied")
		}
		fmt.Fprintln(&b)
	}
	last := d.got[len(d.got)-1]
	fmt.Fprintf(&b, "    # by the reference %v, by the product %v", d.want, last)
	if last.why != nil {
		fmt.Fprintf(&b, ": %v", last.why)
	}
	return b.String()
}

// run lets the steps happen, or random ones, until the two disagree.
func (s *site) run(seed uint64, length int, steps []step) (sequence, *differs, error) {
	p, err := s.cluster()
	if err != nil {
		return sequence{}, nil, err
	}
	w := newWorld("")
	d := &dice{Rand: rand.New(rand.NewPCG(seed, 0)), w: w}
	d.begin(seed, length)
	seq := sequence{seed: seed}
	for i := 0; steps == nil && i < length || i < len(steps); i++ {
		var next step
		if steps == nil {
			next = d.step()
		} else {
			next = steps[i]
		}
		want := next.expect(w)
		if want.outcome == skipped {
			continue
		}
		got := next.do(p)
		seq.steps, seq.got = append(seq.steps, next), append(seq.got, got)
		if !got.same(want) {
			return seq, &differs{seq, want}, nil
		}
	}
	return seq, nil, nil
}

// shrink leaves out all steps, and all parts of them, without which the two still disagree.
func (s *site) shrink(d *differs) *differs {
	try := func(steps []step) bool {
		_, still, err := s.run(d.seed, 0, steps)
		if err != nil || still == nil {
			return false
		}
		d = still
		return true
	}
	for size := len(d.steps) / 2; size > 0; {
		smaller := false
		for from := 0; from+size < len(d.steps); {
			if try(slices.Delete(slices.Clone(d.steps), from, from+size)) {
				smaller = true
			} else {
				from += size
			}
		}
		if !smaller || size > 1 {
			size /= 2
		}
	}
	for i := 0; i < len(d.steps); i++ {
		for again := true; again && i < len(d.steps); {
			again = false
			for _, simpler := range simpler(d.steps[i]) {
				steps := slices.Clone(d.steps)
				if steps[i] = simpler; try(steps) {
					again = true
					break
				}
			}
		}
	}
	return d
}

// simpler are steps that say a little less.
func simpler(s step) (all []step) {
	switch s := s.(type) {
	case writePolicy:
		for i := range s.policy.rules {
			if len(s.policy.rules) > 1 {
				less := s
				less.policy.rules = slices.Delete(slices.Clone(s.policy.rules), i, i+1)
				all = append(all, less)
			}
		}
	case createToken:
		for _, t := range s.terms.simpler() {
			less := s
			less.terms = t
			all = append(all, less)
		}
	case writeRole:
		for _, t := range s.terms.simpler() {
			less := s
			less.terms = t
			all = append(all, less)
		}
	}
	return all
}

// share is how many sequences share an audit log, which is deleted afterwards.
const share = 100

// sequences runs n of them, from a seed on, and hands over what has happened. Those that differ are
// shrunk.
func sequences(t *testing.T, from uint64, n int, each func(sequence, *differs)) {
	var next atomic.Uint64
	var mu sync.Mutex
	var all errgroup.Group
	for range runtime.GOMAXPROCS(0) * 4 { // they wait for the disk
		all.Go(func() error {
			for {
				begin := next.Add(share) - share
				if begin >= uint64(n) {
					return nil
				}
				dir, err := os.MkdirTemp(t.TempDir(), "")
				if err != nil {
					return err
				}
				s, err := newSite(dir)
				if err != nil {
					return err
				}
				for seed := from + begin; seed < from+min(begin+share, uint64(n)) && !t.Failed(); seed++ {
					seq, d, err := s.run(seed, 10+int(seed%30), nil)
					if err != nil {
						return err
					}
					if d != nil {
						d = s.shrink(d)
					}
					mu.Lock()
					each(seq, d)
					mu.Unlock()
				}
				if err := errors.Join(s.log.Close(), os.RemoveAll(dir)); err != nil {
					return err
				}
			}
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
}

// number reads a setting of whoever runs the test by hand, such as SEED=722 SEQUENCES=1.
func number(name string, usual int) int {
	if n, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return n
	}
	return usual
}

// TestReference lets both answer, and then each mutant of the reference: that must not go
// unnoticed.
func TestReference(t *testing.T) {
	t.Parallel()
	from, n := number("SEED", 0), number("SEQUENCES", testsize.Rounds(20_000, 1000))
	ran, questions, noticed := 0, 0, map[string]bool{}
	check := func(s sequence, d *differs) {
		ran, questions = ran+1, questions+len(s.steps)
		if d != nil {
			t.Errorf("%v", d)
			return
		}
		for _, mutant := range mutants {
			if !noticed[mutant] && s.notices(mutant) {
				noticed[mutant] = true
				t.Logf("seed %d notices when %s", s.seed, mutant)
			}
		}
	}
	sequences(t, uint64(from), n, check)
	for i, mutant := range mutants {
		if n >= share && !noticed[mutant] {
			sequences(t, aboutOne(i), 5*share, check)
		}
		if n >= share && !noticed[mutant] {
			t.Errorf("nobody notices when %s", mutant)
		}
	}
	harness.Report(t, "the same answer to each question, and each of the mutants noticed",
		"%d sequences with %d questions, %d of %d mutants noticed", ran, questions, len(noticed), len(mutants))
}
