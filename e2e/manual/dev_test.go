//go:build accept && linux

package manual

import (
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// dev starts a dev cluster and waits until it tells how to use it.
func (s *shell) dev(command string) *job {
	s.t.Helper()
	j := s.start(command)
	j.await("dev --env")
	return j
}

// attach returns a shell with the variables that `conclave dev --env` prints.
func (s *shell) attach(flags string) *shell {
	s.t.Helper()
	variables := s.run(`exports=$(conclave dev --env ` + flags + `); eval "$exports"; env | grep -E '^(CONCLAVE|VAULT)_'`)
	return s.with(strings.Split(strings.TrimSpace(variables), "\n")...)
}

// addresses returns the API addresses of the three nodes.
func (s *shell) addresses() (all []string) {
	s.t.Helper()
	var members []struct {
		Address string `json:"api_address"`
	}
	testwait.Eventually(s.t, func() error {
		out := s.run("conclave operator members -o json")
		if err := json.Unmarshal([]byte(out), &members); err != nil {
			s.t.Fatal(err)
		}
		if len(members) != 3 || strings.Count(out, `"state": "serving"`) != 3 {
			return fmt.Errorf("want three serving nodes: %s", out)
		}
		return nil
	})
	for _, m := range members {
		all = append(all, m.Address)
	}
	return all
}

func TestDevServesAtEachNode(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.dev("conclave dev")
	s = s.attach("")
	for i, address := range s.addresses() {
		name := fmt.Sprint("node", i+1)
		at := s.with("CONCLAVE_ADDR="+address, "NAME="+name)
		at.run("conclave kv put secret/$NAME/db user=app password=- <<<one")
		at.prints("conclave kv get secret/$NAME/db --field password", "one")

		watch := at.start("conclave kv watch secret/$NAME/db --existing --values -o json")
		watch.await(`"one"`)
		at.run("conclave kv patch secret/$NAME/db password=- <<<two")
		watch.await(`"two"`)
		watch.stop()
		at.prints("conclave kv get secret/$NAME/db --field user", "app")
		at.prints("conclave kv get secret/$NAME/db --field password", "two")

		at.run("conclave kv list secret/$NAME | grep -w ^db")
		at.mentions("conclave kv search secret $NAME", name+"/db")
		at.run("conclave kv delete secret/$NAME/db")
		at.fails("conclave kv get secret/$NAME/db")
		at.run("conclave kv undelete secret/$NAME/db")
		at.prints("conclave kv get secret/$NAME/db --field password", "two")
	}

	// The importer is a client of Vault's API that reads VAULT_ADDR and VAULT_CACERT.
	s.mentions("printenv VAULT_ADDR", "https://127.0.0.1:")
	s.mentions(`cat "$VAULT_CACERT"`, "BEGIN CERTIFICATE")
	s.mentions("VAULT_TOKEN=$(conclave token create --field token) conclave import vault --dry-run", "secret")
}

func TestSecondDevClusterRestartsOnOtherPorts(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.dev("conclave dev")
	first := s.attach("")

	const command, flags = "conclave dev --data-dir second", "--context conclave-dev-2"
	cluster := s.dev(command)
	cluster.await(flags)
	second := s.attach(flags)
	second.run("conclave kv put secret/second key=value")
	first.fails("conclave kv get secret/second")
	former := second.addresses()
	if code := cluster.stop(); code != 0 {
		t.Fatalf("after Ctrl-C, dev exited with code %d:\n%s", code, cluster.output())
	}

	for _, address := range former {
		if l, err := net.Listen("tcp", address); err == nil { // otherwise it is taken already
			defer l.Close()
		}
	}
	s.dev(command).await(flags)
	s.attach(flags).prints("conclave kv get secret/second --field key", "value")
	first.fails("conclave kv get secret/second")
}

// Both clusters chose the same ports and the same context.
func TestDevClustersStartTogether(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	jobs := []*job{s.start("conclave dev"), s.start("conclave dev")}
	for i, j := range jobs {
		j.await("Press Ctrl-C")
		s.run(suggested(j, "eval") + fmt.Sprintf("conclave kv put secret/only cluster=%d", i))
	}
	for i, j := range jobs {
		s.prints(suggested(j, "eval")+"conclave kv get secret/only --field cluster", fmt.Sprint(i))
	}
	if strings.Contains(jobs[0].output(), "--context") {
		slices.Reverse(jobs)
	}
	jobs[0].stop()
	s.mentions("conclave dev --env 2>&1 || true", "--context conclave-dev-2")
	s.run(suggested(jobs[1], "eval") + "conclave kv get secret/only")
}

// suggested returns the commands in a dev cluster's output that begin with one of the prefixes.
func suggested(j *job, prefixes ...string) (script string) {
	for line := range strings.Lines(j.output()) {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(line, "  "+p) }) {
			script += line
		}
	}
	return script
}

func TestDevWithTheProductionProfile(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	if _, stderr, code := s.try("conclave dev --profile staging --data-dir new"); code != 1 {
		t.Errorf("an unknown profile: code %d:\n%s", code, stderr)
	}
	s.run("test ! -e new")

	for _, flags := range []string{"--profile production", ""} {
		cluster := s.dev("conclave dev --data-dir strict " + flags)
		cluster.await("Press Ctrl-C")
		s.interact("mkdir -p shop; cd shop; echo PORT=80 >.env\n"+
			strings.Replace(suggested(cluster, "eval", "conclave env", "conclave run"), "YOUR-PROGRAM", "printenv PORT", 1), "\n")
		s.mentions(suggested(cluster, "eval", "export")+"conclave operator profile show", "The cluster has the production profile.")
		s.attach("").run("conclave kv put secret/unlabeled user=app")
		cluster.stop()
	}

	s.dev("conclave dev --data-dir plain").stop()
	if _, stderr, code := s.try("conclave dev --data-dir plain --profile production"); code != 2 || !strings.Contains(stderr, "profile adopt") {
		t.Errorf("a cluster without the profile: code %d:\n%s", code, stderr)
	}
}
