package agent

import (
	"errors"
	"maps"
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
				unusable: map[string]report{}, contents: map[string]content{}, leases: map[string]*client.Lease{}, current: map[string]string{"USER": "a"},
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
		unusable: map[string]report{}, contents: map[string]content{}, leases: map[string]*client.Lease{}, current: map[string]string{"USER": "a"},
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

// One unusable field blocked the changes of all paths.
func TestUnusableContentBlocksOnlyItsPath(t *testing.T) {
	t.Parallel()
	a := &agent{
		Options:  Options{Paths: []string{"db", "kv"}, Jitter: time.Hour, Log: t.Logf},
		unusable: map[string]report{}, leases: map[string]*client.Lease{},
		contents: map[string]content{"db": contentOfAnswer([]byte(`{"user":"1"}`)), "kv": contentOfAnswer([]byte(`{"key":"1"}`))},
	}
	for _, step := range []struct {
		name, path, fields string
		want               map[string]string
	}{
		{"a good change", "kv", `{"key":"2"}`, map[string]string{"USER": "1", "KEY": "2"}},
		{"an invalid name", "kv", `{"key":"3","db-host":"h"}`, map[string]string{"USER": "1", "KEY": "2"}},
		{"the next account", "db", `{"user":"2"}`, map[string]string{"USER": "2", "KEY": "2"}},
		{"the fix", "kv", `{"key":"4","host":"h"}`, map[string]string{"USER": "2", "KEY": "4", "HOST": "h"}},
		{"an account with a field that collides", "db", `{"user":"3","host":"d"}`, map[string]string{"USER": "3", "KEY": "4", "HOST": "h"}},
		{"a field that collides", "kv", `{"key":"5","user":"k"}`, map[string]string{"USER": "3", "KEY": "4", "HOST": "h"}},
		{"the collision is gone", "db", `{"name":"4"}`, map[string]string{"NAME": "4", "KEY": "5", "USER": "k"}},
	} {
		c := contentOfAnswer([]byte(step.fields))
		c.account = step.path == "db"
		if a.take(report{path: step.path, content: c}); !maps.Equal(a.wanted, step.want) {
			t.Fatalf("%s: got %v, want %v", step.name, a.wanted, step.want)
		}
	}
}

// A restart that was already scheduled delayed the replacement of an account that had expired.
func TestExpiredAccountIsReplacedWithoutJitter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := &agent{
			Options:  Options{Paths: []string{"db", "kv"}, Jitter: time.Hour, Log: t.Logf},
			unusable: map[string]report{}, leases: map[string]*client.Lease{},
			contents: map[string]content{"db": contentOfAnswer(nil), "kv": contentOfAnswer(nil)},
		}
		began := time.Now()
		a.take(report{path: "kv", content: contentOfAnswer([]byte(`{"key":"2"}`))})
		a.take(report{path: "db", content: contentOfAnswer([]byte(`{"user":"2"}`)), deadline: began})
		if after := (<-a.due).Sub(began); after > 0 {
			t.Errorf("the restart comes after %v", after)
		}
	})
}
