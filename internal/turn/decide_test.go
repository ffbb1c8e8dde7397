package turn

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// oneSecret has a newest version, and no other facts.
type oneSecret uint32

func (s oneSecret) Newest(string) uint32            { return uint32(s) }
func (oneSecret) IsDead(Version) bool               { return false }
func (oneSecret) HasOnePassword(string) bool        { return false }
func (oneSecret) IsRotated(string) bool             { return false }
func (oneSecret) WrittenAfter(string, uint32) int64 { return 1000 }
func (oneSecret) Includers(string) []Includer       { return nil }

func healthyOn(host string, version uint32, started int64) Program {
	return Program{
		ID: fmt.Sprint(host, "-", started), Host: host, Group: "web", Takes: Restart, Health: Healthy,
		Has: Versions{{"config", version}}, Started: started, Reported: started + 10,
	}
}

func crashedOn(host string, version uint32, started, exited int64) Program {
	p := healthyOn(host, version, started)
	p.Health, p.Reported, p.SignedOff = Down, exited, exited
	p.Outcome = Outcome{Result: Crashed, Detail: "exited with code 1", Position: uint64(exited), Time: exited}
	return p
}

// decideAt returns the number of grants, and the report.
func decideAt(f *Fleet, now int64) (grants int, state, text string) {
	f.Now, f.Position = time.Unix(now, 0), uint64(now)
	d := Decide(*f)
	f.Record = d.Record
	state, rows := f.Report()
	for _, r := range rows {
		text += r.Host + " " + r.Detail + "\n"
	}
	return len(d.Grants), state, text
}

// Each restart in a loop is a new program, which was either starting or just stopped.
func TestARetryContinuesBesideARestartLoop(t *testing.T) {
	t.Parallel()
	asking := healthyOn("web1", 1, 100)
	asking.Step, asking.Changes, asking.Reported = Waiting, Versions{{"config", 2}}, 1001
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{asking, crashedOn("web2", 1, 1000, 1001)}}
	if grants, _, text := decideAt(f, 1002); grants != 0 {
		t.Fatalf("a turn begins beside a crashed program:\n%s", text)
	}
	f.Resume()
	f.Programs = append(f.Programs, crashedOn("web2", 1, 1006, 1007))
	if grants, _, text := decideAt(f, 1008); grants != 1 || !strings.Contains(text, "web2 exited with code 1; the rollout continues without it") {
		t.Errorf("%d turns after the retry:\n%s", grants, text)
	}
	starting := healthyOn("web2", 1, 1012)
	starting.Health, starting.Reported = Starting, 1012
	f.Programs = append(f.Programs, starting)
	if grants, _, text := decideAt(f, 1013); grants != 1 {
		t.Errorf("%d turns during the next start:\n%s", grants, text)
	}
}

func TestASlowRestartLoopIsNoSuccess(t *testing.T) {
	t.Parallel()
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{crashedOn("worker", 2, 1000, 1030), healthyOn("worker", 2, 1035)}}
	if _, state, text := decideAt(f, 1050); state != Running || !strings.Contains(text, "exited with code 1") {
		t.Errorf("between two crashes, the rollout is %s:\n%s", state, text)
	}
	if _, state, text := decideAt(f, 1070); state != Complete {
		t.Errorf("after the program has outlived its predecessor, the rollout is %s:\n%s", state, text)
	}
}

func TestACrashAfterTheRolloutIsReported(t *testing.T) {
	t.Parallel()
	m := Member{Group: "worker", Health: Healthy, Notice: Notice{Turns: true}}
	m.Exited(Exit{AfterChange: true, Detail: "exited with code 1"})
	if action := m.Offer(Offer{}); action != Quit || m.Outcome.Result != Crashed {
		t.Errorf("action %d, outcome %+v", action, m.Outcome)
	}
}

func TestARolloutWaitsForAGroupThatIsRestarting(t *testing.T) {
	t.Parallel()
	worker := healthyOn("worker", 1, 900)
	worker.Group, worker.SignedOff = "worker", 1010
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{worker, healthyOn("web", 2, 1000)}}
	if _, state, text := decideAt(f, 1012); state != Running {
		t.Errorf("the rollout is %s before the worker has started again:\n%s", state, text)
	}
	if _, state, text := decideAt(f, 1080); state == Incomplete || strings.Contains(text, "worker") {
		t.Errorf("the rollout is %s after the worker was scaled down:\n%s", state, text)
	}
}

func TestAnExcuseOutlastsTheLeader(t *testing.T) {
	t.Parallel()
	killed := healthyOn("killed", 1, 100)
	killed.Step, killed.Changes, killed.Granted = Waiting, Versions{{"config", 2}}, 1001
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{killed, healthyOn("web", 2, 1005)}}
	if _, state, text := decideAt(f, 1100); state != Incomplete {
		t.Fatalf("the rollout is %s:\n%s", state, text)
	}
	f.Resume()
	f.Since = time.Unix(1200, 0)
	decideAt(f, 1201)
	f.Since = time.Time{}
	if _, state, text := decideAt(f, 1300); state == Incomplete {
		t.Errorf("the retry is forgotten:\n%s", text)
	}
}

// A start with a check gets an untested version only if its group has nothing to lose.
func TestADeploymentDoesNotReleaseAnUntestedVersion(t *testing.T) {
	t.Parallel()
	for has, want := range map[uint32]uint32{1: 1, 2: 2} {
		web, worker := healthyOn("web", has, 1000), healthyOn("worker", 1, 900)
		web.Checked, web.Health, worker.Group = true, Starting, "worker"
		f := &Fleet{Secrets: oneSecret(2), Programs: []Program{web, worker}, Record: Record{Holds: []Hold{{Secret: "config", Stable: 1}}}}
		decideAt(f, 1011)
		n := Notice{ChecksFirst: f.ChecksFirst(), Holds: []Terms{f.Terms("config")}}
		if got := n.StartVersion(Value{Version: Version{"config", 2}}, true); got != want {
			t.Errorf("while a server starts with version %d, the next gets version %d", has, got)
		}
	}
}

// A retry gives silent programs time to respond again, so the next one cannot tell that they are.
func TestASecondRetryKeepsTheExcuses(t *testing.T) {
	t.Parallel()
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{healthyOn("killed", 1, 100), healthyOn("web", 2, 1005)}}
	for _, now := range []int64{1100, 1110} {
		decideAt(f, now)
		f.Resume()
	}
	decideAt(f, 1111)
	if _, state, text := decideAt(f, 1300); state == Incomplete {
		t.Errorf("the first retry is forgotten:\n%s", text)
	}
}

func TestAnExcusedRestartLoopDoesNotHideALaterFailure(t *testing.T) {
	t.Parallel()
	asking, relapsed := healthyOn("web1", 1, 100), healthyOn("web2", 2, 1005)
	asking.Step, asking.Changes, asking.Reported = Waiting, Versions{{"config", 2}}, 1020
	relapsed.Health = Unhealthy
	crash := crashedOn("web2", 1, 1000, 1001)
	f := &Fleet{Secrets: oneSecret(2), Programs: []Program{asking, crash, relapsed}, Record: Record{Excused: []string{crash.place()}}}
	if grants, _, text := decideAt(f, 1021); grants != 0 {
		t.Errorf("a turn begins beside an unhealthy program:\n%s", text)
	}
}

// A server has a second record if it took a turn before its agent was known. Three servers then
// counted as six, and two restarted together.
func TestAnAdoptedServerCountsOnce(t *testing.T) {
	f := &Fleet{Secrets: oneSecret(1), Now: time.Unix(1000, 0)}
	for _, id := range []string{"a", "b", "c"} {
		p := Program{ID: id, Group: "adopted", Takes: Restart, Adopted: true, Reported: 1000, Outcome: Outcome{Result: Passed}}
		f.Programs = append(f.Programs, p, p)
	}
	asking := &Program{ID: "b", Group: "adopted", Takes: Restart}
	if reason := f.Obstacle(asking); reason != "" {
		t.Errorf("while no server restarts, the first %s", reason)
	}
	f.Programs[0].Step = Updating
	if reason := f.Obstacle(asking); reason != waitsForTurn {
		t.Errorf("while one of three servers restarts, the obstacle of the next is %q", reason)
	}
}
