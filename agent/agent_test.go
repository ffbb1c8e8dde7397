package agent

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// Instances of a service got a new value at the same moment, and none of them answered while all
// restarted.
func TestRestartsAreSpread(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const jitter = 100 * time.Second
		began := time.Now()
		var after []time.Duration
		for range 200 {
			a := &agent{
				Options:  Options{Paths: []string{"secret/app"}, Jitter: jitter, Log: t.Logf},
				contents: map[string]content{}, leases: map[string]*client.Lease{}, current: map[string]string{"USER": "a"},
			}
			a.take(report{path: "secret/app", content: content{fields: map[string]string{"user": "b"}}})
			after = append(after, (<-a.due).Sub(began))
			began = time.Now()
		}
		slices.Sort(after)
		if after[0] > jitter/10 || after[len(after)-1] < jitter*9/10 || after[len(after)-1] > jitter {
			t.Errorf("restarts come after %v to %v", after[0], after[len(after)-1])
		}
	})
}

// What cannot be used changes nothing, and a value that comes back ends the wait for a restart.
func TestWhatChangesNothing(t *testing.T) {
	t.Parallel()
	a := &agent{
		Options:  Options{Paths: []string{"secret/app"}, Jitter: time.Hour, Log: t.Logf},
		contents: map[string]content{}, leases: map[string]*client.Lease{}, current: map[string]string{"USER": "a"},
	}
	user := func(name string) report {
		return report{path: "secret/app", content: content{fields: map[string]string{"user": name}}}
	}
	for _, c := range []struct {
		name     string
		report   report
		restarts bool
	}{
		{"the same value", user("a"), false},
		{"another", user("b"), true},
		{"one that cannot be a variable", user("b\x00"), true},
		{"an error", report{path: "secret/app", err: errors.New("denied")}, true},
		{"the first value again", user("a"), false},
		{"no name for a variable", report{path: "secret/app", content: content{fields: map[string]string{"a-b": ""}}}, false},
	} {
		if a.take(c.report); (a.due != nil) != c.restarts {
			t.Errorf("%s: a restart is due: %v", c.name, a.due != nil)
		}
	}
}
