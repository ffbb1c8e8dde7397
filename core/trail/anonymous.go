package trail

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Anonymous keeps callers without identity from filling the disk with audit records. Of what is
// refused to them, so much an address and so much together is on record call by call, in short. The
// rest is counted, and the counts are on record (G5). The zero value is ready.
type Anonymous struct {
	mu   sync.Mutex
	all  allowance
	from map[string]*client
	// others are those for whom there was no place in from.
	others client
}

type client struct {
	allowance
	uncounted int // refusals that stand in the log neither by themselves nor in a count
}

const (
	// A record of a refusal takes 300 bytes and these of its path. So all of them together write
	// 400 MB a day at most.
	maxBrief  = 128
	burstEach = 100
	pauseEach = time.Second
	burstAll  = 1000
	pauseAll  = 200 * time.Millisecond
	// maxClients bounds the addresses that are known by name, and maxTold those that a count
	// names.
	maxClients = 4096
	maxTold    = 16
	// TellEvery is how late a count may be.
	TellEvery = 10 * time.Second
)

// allowance lets some things happen at once, and one more after each pause. The zero value is
// whole.
type allowance struct{ spent time.Time }

func (a *allowance) whole(now time.Time) bool { return !a.spent.After(now) }

func (a *allowance) left(now time.Time, burst int, pause time.Duration) bool {
	return a.spent.Sub(now) <= time.Duration(burst-1)*pause
}

func (a *allowance) spend(now time.Time, pause time.Duration) {
	if a.whole(now) {
		a.spent = now
	}
	a.spent = a.spent.Add(pause)
}

// Admit reports whether a refusal may stand in the log by itself. Else it is counted.
func (a *Anonymous) Admit(remote string, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	who := a.find(access.Origin(remote))
	if who.left(now, burstEach, pauseEach) && a.all.left(now, burstAll, pauseAll) || inject.Off("refusals") {
		who.spend(now, pauseEach)
		a.all.spend(now, pauseAll)
		return true
	}
	who.uncounted++
	return false
}

func (a *Anonymous) find(origin string) *client {
	who := a.from[origin]
	if who == nil {
		if len(a.from) == maxClients {
			return &a.others
		}
		if a.from == nil {
			a.from = map[string]*client{}
		}
		who = new(client)
		a.from[origin] = who
	}
	return who
}

// count returns records of what was refused since the last count, the most first, and forgets
// addresses that have been quiet.
func (a *Anonymous) count(now time.Time, event string) (records []*audit.Record) {
	a.mu.Lock()
	defer a.mu.Unlock()
	rest := a.others.uncounted
	a.others.uncounted = 0
	most := slices.SortedFunc(maps.Keys(a.from), func(x, y string) int { return cmp.Compare(a.from[y].uncounted, a.from[x].uncounted) })
	for _, origin := range most {
		who := a.from[origin]
		if n := who.uncounted; len(records) < maxTold && n > 0 {
			records = append(records, counted(now, event, origin, n))
		} else {
			rest += n
		}
		if who.uncounted = 0; who.whole(now) {
			delete(a.from, origin)
		}
	}
	if rest > 0 {
		records = append(records, counted(now, event, "", rest))
	}
	return records
}

func counted(now time.Time, event, origin string, n int) *audit.Record {
	return format.Rated(&audit.Record{
		Kind: audit.Event, Time: now, ID: state.NewID(), Remote: origin, Path: event,
		Fields: []audit.Field{{Name: "count", Value: strconv.Itoa(n)}},
	})
}

// Tell writes the counts to the log, as events with the given path.
func (a *Anonymous) Tell(log *audit.Log, event string) {
	if records := a.count(time.Now(), event); len(records) > 0 {
		_, _ = log.Append(records...) // a log that fails ends the node
	}
}

// Shorten leaves of a record what the log has room for, however many there are.
func Shorten(r *audit.Record) {
	r.Verb, r.Path, r.Namespace = brief(r.Verb), brief(r.Path), brief(r.Namespace)
	// Only its HTTP status shows that a raw route has rejected a request.
	r.Fields = slices.DeleteFunc(r.Fields, func(f audit.Field) bool { return r.Kind != audit.Response || f.Name != "status" || len(f.Value) != 3 })
	if r.Input, r.Requested = nil, ""; !strings.HasPrefix(r.Path, r.Mount) {
		r.Mount = ""
	}
}

// brief cuts a text to what takes maxBrief bytes in the log, where each character that does not
// print takes six.
func brief(s string) string {
	left := maxBrief
	for i, r := range s {
		if left--; r < ' ' || r > '~' {
			left -= 5
		}
		if left < 0 {
			return s[:i] + "..."
		}
	}
	return s
}
