//go:build accept && linux

package rollouts

import (
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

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
			s := startShop(t, 1, 4)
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

// A starting server kept a wrong key and released it, and consumers got it after a restart of
// Redis.
func TestAWrongKeyReachesNoConsumerOrJob(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("needs redis-server (Debian package redis-server)")
	}
	s := startShop(t, 1, 8)
	host, port, _ := net.SplitHostPort(s.address(9))
	startRedis := func() *process {
		p := s.spawn("", "redis-server", "--bind", host, "--port", port, "--save", "", "--dir", t.TempDir())
		awaitText(t, p.log, "Ready to accept connections")
		return p
	}
	startServer := func() *process {
		return s.runOnNewHost("--group", "web", "--check", rejectsWrong, "--", "sh", "-c", worker)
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

	awaitText(t, consumers[0].log, "has failed in a program") // until it knows, a crash makes it try the new value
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
	s := startShop(t, 1, 8)
	programs := []*process{s.member(consumer), s.member(consumer)}
	s.awaitPrograms(2)
	s.expect(2, "exited with code 0, and runs with its previous values again(?s:.*)The rollout stopped: 0 of 2", envArgs("set", "POOL=20", "--wait")...)
	expectStarts(t, programs, "10", "10 20 10")
}

// A check replaced the test of the ports, so a mistyped port passed if the check used it too.
func TestPorts(t *testing.T) {
	t.Parallel()
	for name, check := range map[string]string{"without a check": "", "with a check": `curl -fs "HOST:$PORT"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startShop(t, 1, 8)
			s.env("set", "PORT=8000")
			host := s.network + ".1"
			p := s.checked(strings.Replace(check, "HOST", host, 1), `exec "$0" serve "$1:$PORT" 0s`, os.Args[0], host)
			awaitResponse(t, host+":8000", "10")
			s.awaitPrograms(1)
			s.expect(0, "1 of 1 programs run", envArgs("set", "POOL=20", "--wait")...)
			s.expect(2, "did not listen on port 8000 again(?s:.*)The rollout stopped", envArgs("set", "POOL=30", "PORT=8008", "--wait")...)
			awaitResponse(t, host+":8000", "20")
			expectStarts(t, []*process{p}, "10 20 30 20")
		})
	}
}

// Without checks, the workers took a typo before any server had tested it, and kept it.
func TestServersGoBeforeWorkers(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 4)
	workers := []*process{s.background(tolerant), s.background(tolerant), s.background(tolerant)}
	s.member(listener, os.Args[0], s.address(0))
	awaitResponse(t, s.address(0), "10")
	s.awaitPrograms(4)
	s.expect(2, "The rollout stopped: 0 of 4", envArgs("set", "POOL=abc", "--wait")...)
	expectStarts(t, workers, "10", "10", "10")
}
