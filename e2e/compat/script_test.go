//go:build accept && linux

package compat

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// workplace is where the commands of a script run: the home directory of a cluster's operator.
type workplace struct {
	cluster  *harness.Cluster
	services *services
	// vault is the source of an import.
	vault *harness.Vault
	env   []string
	// offset is how far the clock of the cluster is from the real time.
	offset time.Duration
}

// newWorkplace also configures the seals that the contents of the release add.
func newWorkplace(t testing.TB, r release, c *harness.Cluster, s *services) *workplace {
	if r.systems {
		for _, n := range c.Nodes {
			n.Configure(fmt.Sprintf("seal \"file\" { path = %[1]q }\nseal \"exec\" { command = [\"/bin/sh\", %[2]q, %[1]q] }",
				filepath.Join(c.Home(), "seal.key"), filepath.Join(r.directory(t), "..", "seal.sh")))
		}
	}
	w := &workplace{cluster: c, services: s, env: c.Environment()}
	for i, n := range c.Nodes {
		w.env = append(w.env, fmt.Sprintf("IP%d=%s", i+1, n.Address), fmt.Sprintf("N%d=%s", i+1, n.Dir))
	}
	return w
}

func (w *workplace) useCLI(t testing.TB, b harness.Build) {
	w.env = append(w.env, "PATH="+filepath.Dir(harness.Binary(t, b))+":"+os.Getenv("PATH"))
}

// setClock moves the clock of instrumented nodes, of their commands and of their services.
func (w *workplace) setClock(offset time.Duration) {
	for _, n := range w.cluster.Nodes {
		n.SetClock(offset)
	}
	w.offset, w.env = offset, append(w.env, w.cluster.Nodes[0].Clock())
	if w.services != nil {
		w.services.setClock(w.now)
	}
}

func (w *workplace) now() time.Time { return time.Now().Add(w.offset) }

// moveContexts replaces the address of the node that a fixture was recorded with.
func (w *workplace) moveContexts(t testing.TB, from string) {
	files, err := filepath.Glob(filepath.Join(w.cluster.Home(), ".config", "conclave", "*.json"))
	for i := 0; err == nil && i < len(files); i++ {
		var text []byte
		if text, err = os.ReadFile(files[i]); err == nil {
			err = os.WriteFile(files[i], bytes.ReplaceAll(text, []byte(from), []byte(w.cluster.Nodes[0].Address)), 0o600)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// play runs the lines of a script, and stops the test if one of them has failed.
func (s *site) play(lines []string) {
	s.Helper()
	for _, line := range lines {
		s.run(line)
	}
	if s.Failed() {
		s.FailNow()
	}
}

// run runs a line of a script; testdata/README.md has the syntax. It returns the response of a
// request that is compared with the release.
func (s *site) run(line string) (compared *answer) {
	s.Helper()
	line, repeats := strings.CutPrefix(line, "? ")
	line, fails := strings.CutPrefix(line, "! ")
	line, differs := strings.CutPrefix(line, "~ ")
	attempt := func() (err error) {
		s.kept["now"] = fmt.Sprint(s.now().Unix())
		switch {
		case strings.HasPrefix(line, "$ "):
			err = s.command(line[2:])
		case strings.HasPrefix(line, "@ "):
			err = s.step(strings.Fields(s.expand(line[2:])))
		default:
			r := parseRequest(line)
			status, body := s.do(r)
			if status/100 != 2 {
				err = fmt.Errorf("status %d: %v", status, body)
			}
			if a := trimmed(r, status, body); !differs {
				compared = &a
			}
		}
		switch {
		case fails && err == nil:
			return fmt.Errorf("%s succeeds, but must fail", line)
		case !fails && err != nil:
			return fmt.Errorf("%s: %w", line, err)
		}
		return nil
	}
	if repeats {
		testwait.Within(s, 5*time.Minute, attempt) // a node may be in a pause between retries
	} else if err := attempt(); err != nil {
		s.Error(err)
	}
	return compared
}

func (s *site) command(line string) error {
	line, name, keeps := strings.Cut(line, " => ")
	out, err := shell(s, s.cluster.Home(), s.env, "set -e; "+s.expand(line))
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	if keeps {
		s.kept[name] = strings.TrimSpace(out)
	}
	return nil
}

// step runs a part of a script that needs Go.
func (s *site) step(words []string) error {
	switch name, args := words[0], words[1:]; name {
	case "acme-register":
		return s.acmeRegister(args[0], args[1], args[2])
	case "acme-order":
		return s.acmeOrder(args[0], args[1])
	case "vault-source":
		return s.startVault()
	case "vault-stop":
		s.vault.Kill()
		return nil
	case "accept-invitation":
		s.acceptInvitation(args[0])
		return nil
	case "stop":
		i := slices.IndexFunc(s.cluster.Nodes, func(n *harness.Node) bool { return n.ID == args[0] })
		s.cluster.Nodes[i].Stop()
		return nil
	case "mariadb", "mysql":
		return s.services.startMySQL(name, s.cluster.Home())
	case "postgresql":
		return s.services.startPostgreSQL(filepath.Join(s.cluster.Home(), "postgresql.env"))
	case "database-login":
		return s.services.databaseLogin(s, args[0])
	default:
		return s.services.step(name, args)
	}
}

// acceptInvitation logs a person in with the file NAME.invitation, in the context NAME. It keeps
// NAME_password and NAME_recovery_code.
func (s *site) acceptInvitation(name string) {
	const password = "silver sofa in the rain"
	invitation := invitationText.FindString(readFile(s, filepath.Join(s.cluster.Home(), name+".invitation")))
	// The node of a fixture has another address than its invitations.
	login := exec.Command("bash", "-c", `CONCLAVE_ADDR=$IP1:8210 exec conclave login --context "$0"`, name)
	login.Dir, login.Env = s.cluster.Home(), s.env
	_, codes := harness.AcceptInvitationAhead(s, s.offset, login, invitation, password)
	if len(codes) == 0 {
		s.Fatalf("%s got no recovery codes", name)
	}
	s.kept[name+"_password"], s.kept[name+"_recovery_code"] = password, codes[0]
}

var invitationText = regexp.MustCompile(`cv-invite\.\S+`)

// startVault starts an empty Vault, and writes its settings to vault.env and its unseal keys to
// vault.keys.
func (s *site) startVault() error {
	v := harness.StartSourceVault(s, "")
	s.vault = v
	env := fmt.Appendf(nil, "export VAULT_ADDR=%s VAULT_TOKEN=%s VAULT_CACERT=%q\n", v.Address, v.Token, filepath.Join(v.Dir, "ca.pem"))
	return errors.Join(
		os.WriteFile(filepath.Join(s.cluster.Home(), "vault.env"), env, 0o600),
		os.WriteFile(filepath.Join(s.cluster.Home(), "vault.keys"), []byte(strings.Join(v.Keys[:3], "\n")+"\n"), 0o600))
}
