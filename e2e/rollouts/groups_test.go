//go:build accept && linux

package rollouts

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// runOnNewHost is run with a host name of its own, as in a container.
func (s *shop) runOnNewHost(args ...string) *process {
	s.t.Helper()
	if out, err := exec.Command("unshare", "--uts", "true").CombinedOutput(); err != nil {
		s.t.Skipf("needs root and unshare for a UTS namespace: %v: %s", err, out)
	}
	return s.spawn(s.identity, "unshare", slices.Concat(onNewHost(s.binary), []string{"run", "--app", "web/shop", "--env", "prod"}, args)...)
}

// onNewHost returns the arguments of unshare that run a program.
func onNewHost(program string) []string {
	return []string{"--uts", "sh", "-c", `hostname "$0" && exec "$@"`, "pod-" + rand.Text()[:8], program}
}

// awaitStart returns the first of some programs that has started with a value.
func awaitStart(t *testing.T, value string, programs ...*process) (first *process) {
	t.Helper()
	testwait.Eventually(t, func() error {
		for _, first = range programs {
			if slices.Contains(strings.Fields(first.starts()), value) {
				return nil
			}
		}
		return errors.New("no program has started with " + value)
	})
	return first
}

// The deployment's SIGTERM stopped the rollout, and with a new host name for each start, no restart
// loop was noticed. The new code therefore never got its variable.
func TestSetAVariableAndDeploy(t *testing.T) {
	t.Parallel()
	const newCode = `echo "started with ${NEW:-none}"; [ -n "$NEW" ] || exit 1; exec sleep 3600`
	for name, oldCode := range map[string]string{
		"during the turn": `echo "started with ${NEW:-none}"; exec sleep 3600`,
		"after a stop":    `echo "started with ${NEW:-none}"; [ -z "$NEW" ] || exit 1; exec sleep 3600`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startShop(t, 1, 4, "--turns")
			start := func(code string) *process {
				return s.runOnNewHost("--group", "web", "--", "sh", "-c", code)
			}
			old := []*process{start(oldCode), start(oldCode)}
			s.awaitPrograms(2)
			s.env("set", "NEW=1")
			if awaitStart(t, "1", old...) != old[0] {
				slices.Reverse(old)
			}
			if name == "after a stop" {
				s.awaitRollout("The rollout stopped")
			}
			var deployed []*process
			for _, p := range old {
				p.stop()
				deployed = append(deployed, start(newCode))
				awaitText(t, deployed[len(deployed)-1].log, "started with 1")
			}
			s.awaitRollout("2 of 2 programs run with version 2")
			s.expect(0, "2 of 2 programs run with version 2", envArgs("rollout", "--wait")...)
			s.expect(0, "\n1\n$", s.job("printenv", "NEW")...)
		})
	}
}

// job returns the arguments that run a command once, as the app.
func (s *shop) job(command ...string) []string {
	return append([]string{"--context", s.identity, "run", "--app", "web/shop", "--env", "prod", "--on-change", "ignore", "--"}, command...)
}

// A starting server kept a wrong key and released it, and consumers got it after a restart of
// Redis.
func TestAWrongKeyReachesNoConsumerOrJob(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("needs redis-server (Debian package redis-server)")
	}
	s := startShop(t, 1, 8, "--turns")
	host, port, _ := net.SplitHostPort(s.address(9))
	startRedis := func() *process {
		p := s.spawn("", "redis-server", "--bind", host, "--port", port, "--save", "", "--dir", t.TempDir())
		awaitText(t, p.log, "Ready to accept connections")
		return p
	}
	startServer := func() *process {
		return s.runOnNewHost("--group", "web", "--check", `[ "$POOL" != wrong ]`, "--", "sh", "-c", worker)
	}
	const consume = `echo "started with $POOL"; while redis-cli -h "$0" -p "$1" blpop jobs 1 >/dev/null; do :; done; exit 1`
	startConsumer := func(flags ...string) *process {
		return s.run(append(flags, "--", "sh", "-c", consume, host, port)...)
	}
	redis := startRedis()
	servers, consumers := []*process{startServer()}, []*process{startConsumer("--group", "consumer"), startConsumer()}
	s.awaitPrograms(3)
	servers = append(servers, startServer())
	s.env("set", "POOL=wrong")
	awaitStart(t, "wrong", servers...)
	servers = append(servers, startServer())
	s.expect(0, "10\n", s.job("printenv", "POOL")...)
	s.expect(2, "did not pass its check within .*, and runs with its previous values again(?s:.*)The rollout stopped", envArgs("rollout", "--wait")...)

	redis.kill()
	for range 3 {
		for _, p := range consumers {
			<-p.done
		}
		consumers = append(consumers, startConsumer("--group", "consumer"), startConsumer())
	}
	startRedis()
	consumers = append(consumers, startConsumer("--group", "consumer"), startConsumer())
	for _, p := range consumers {
		if awaitText(t, p.log, "started with"); p.starts() != "10" {
			t.Errorf("a consumer has started with %s", p.starts())
		}
	}
	for _, p := range servers {
		if !strings.HasSuffix(p.starts(), "10") {
			t.Errorf("a server has started with %s", p.starts())
		}
	}
	s.expect(0, "10\n", s.job("printenv", "POOL")...)
}

// All consumers ended with code 0 in their turns, and the rollout succeeded without them.
func TestAnExitWithZeroIsNoPass(t *testing.T) {
	t.Parallel()
	const consumer = `echo "started with $POOL"; [ "$POOL" != 10 ] || exec sleep 3600`
	for name, c := range map[string]struct {
		flags        []string
		report, want string
	}{
		"named":   {[]string{"--group", "consumer"}, "exited with code 0, and runs with its previous values again", "10 20 10"},
		"unnamed": {nil, "exited with code 0", "10 20"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, args := startShop(t, 1, 8, "--turns"), append(c.flags, "--", "sh", "-c", consumer)
			programs := []*process{s.run(args...), s.run(args...)}
			s.awaitPrograms(2)
			s.expect(0, "", envArgs("set", "OTHER=1", "--wait")...)
			s.expect(2, c.report+"(?s:.*)The rollout stopped: 0 of 2", envArgs("set", "POOL=20", "--wait")...)
			got := []string{programs[0].starts(), programs[1].starts()}
			if slices.Sort(got); !slices.Equal(got, []string{"10 10", "10 " + c.want}) {
				t.Errorf("the programs started with %q", got)
			}
		})
	}
}

func TestANamedProgramIsRestoredAfterALateExit(t *testing.T) {
	t.Parallel()
	s, dir := startShop(t, 1, 4, "--turns"), t.TempDir()
	var programs []*process
	for range 3 {
		programs = append(programs, s.run("--group", "web", "--", "sh", "-c", crashesLate, dir))
	}
	s.awaitPrograms(3)
	s.expect(2, "exited with code 1 soon after the change, and runs with its previous values again(?s:.*)The rollout stopped", envArgs("set", "POOL=20", "--wait")...)
	if !slices.ContainsFunc(programs, func(p *process) bool { return p.starts() == "10 20 10" }) {
		t.Error("no program was restored")
	}
}

// stopLast stops the last program of a group. A report is computed for each request, so it does not
// show that the leader's job has stored the group, and then its end. A retry stores them itself.
func (s *shop) stopLast(p *process) {
	s.t.Helper()
	s.env("rollout", "--retry")
	p.stop()
	s.expect(0, "No program", envArgs("rollout", "--retry")...)
}

// A deployment that replaces all programs at once gave an untested value to each of them.
func TestTheFirstStartOfAGroupTakesATurn(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 4, "--turns")
	start := func() *process { return s.run("--group", "web", "--check", "true", "--", "sh", "-c", worker) }
	for _, c := range []struct {
		value string
		want  []string
	}{{"20", []string{"20", "20", "20"}}, {"abc", []string{"20", "20", "abc 20"}}} {
		old := start()
		s.awaitRollout("1 of 1 programs run .*check passed")
		s.stopLast(old)
		s.env("set", "POOL="+c.value)
		programs := []*process{start(), start(), start()}
		var got []string
		for _, p := range programs {
			awaitText(t, p.log, "started with 20")
			got = append(got, p.starts())
		}
		if slices.Sort(got); !slices.Equal(got, c.want) {
			t.Errorf("with %s, the programs started with %q", c.value, got)
		}
		if c.value == "20" {
			for _, p := range programs {
				p.stop()
			}
		}
	}
}

// No startup probe protects a restart inside a container, so a liveness probe can stop each turn of
// a slow program. The next container of the pod has that protection.
func TestAContainerThatIsStoppedInItsTurnTriesAtItsStart(t *testing.T) {
	t.Parallel()
	s, dir := startShop(t, 1, 4, "--turns"), t.TempDir()
	started := filepath.Join(dir, "started")
	start := func(pod int) *process {
		return s.run("--state-directory", filepath.Join(dir, fmt.Sprint(pod)), "--check", `[ "$POOL" = 10 ] || [ -e `+started+` ]`, "--", "sh", "-c", worker)
	}
	pods := []*process{start(0), start(1)}
	s.awaitPrograms(2)
	s.env("set", "POOL=20")
	first := awaitStart(t, "20", pods...)
	first.stop()
	if err := os.WriteFile(started, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	next := start(slices.Index(pods, first))
	s.awaitRollout("2 of 2 programs run with version 2")
	if next.starts() != "20" {
		t.Errorf("the next container started with %s", next.starts())
	}
}

// A mistyped port passed, and a worker with the server's command line failed for lack of a port.
func TestPorts(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 15, "--turns")
	const script = `echo "started with $POOL"; [ "$2" = 1 ] || exec sleep 3600; exec "$0" serve "$1:$PORT" 0s`
	s.env("set", "PORT=8000")
	host := s.network + ".1"
	s.run("--", "sh", "-c", script, os.Args[0], host, "1")
	awaitResponse(t, host+":8000", "10")
	s.run("--", "sh", "-c", script, os.Args[0], host, "2")
	s.awaitPrograms(2)
	s.expect(0, "2 of 2 programs run", envArgs("set", "POOL=20", "--wait")...)
	s.expect(2, "did not listen on port 8000 again(?s:.*)The rollout stopped", envArgs("set", "PORT=8008", "--wait")...)
	awaitResponse(t, host+":8000", "20")
}

// A start that listened and failed its check got five minutes. A restart after the password had
// changed elsewhere therefore served errors for that long, and so did a wrong key after a scale-up
// from zero. At this speed, five minutes exceed the time that the test waits.
func TestAStartGetsTheStartupTimeOfItsGroup(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 2, "--turns")
	accepted := s.write("accepted", "10")
	start := func() *process {
		return s.run("--group", "web", "--check", `[ "$POOL" = "$(cat `+accepted+`)" ]`, "--", os.Args[0], "serve", s.address(0), "0s")
	}
	old := start()
	s.awaitRollout("check passed")
	s.write("accepted", "20")
	s.env("set", "POOL=20")
	awaitStart(t, "20", old)
	old.stop()
	restarted := start()
	awaitText(t, restarted.log, "started with 20")
	s.awaitRollout("1 of 1 programs run with version 2")

	s.stopLast(restarted)
	s.env("set", "POOL=30")
	scaled := start()
	awaitText(t, scaled.log, "started with 20")
	if got := restarted.starts() + ", " + scaled.starts(); got != "10 20, 30 20" {
		t.Errorf("the programs started with %s", got)
	}
}
