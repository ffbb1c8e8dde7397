//go:build accept && linux

package manual

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	day = 24 * time.Hour
	// stepDays is the longest jump after which a renewal is never late.
	stepDays = 14
	// rotationDays is the first step after the 60 days of the page's rotation policy.
	rotationDays = 5 * stepDays
)

// The service of docs/reference/apps.md runs from its printed unit for 406 days (70 in a short
// run). Nobody touches the server. The only action in the cluster is the start of a CA rotation.
func TestOnboardedServiceRunsUnattended(t *testing.T) {
	t.Parallel()
	steps := testsize.Rounds(29, 5)
	c := harness.New(t, harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}})
	node := c.Nodes[0]
	node.AwaitSetup()
	node.Stop()
	node.Configure(`certificate_ttl = "8760h"`) // a node needs seconds to notice a jump
	node.Start()
	node.AwaitSetup()
	operator := &shell{t, t.TempDir(), append(c.Environment(), node.Clock())}
	operator.run("conclave operator init --profile production --out shares --data-dir " + node.Dir)
	testwait.Eventually(t, func() error { return operator.check("cat shares/share-[123] | conclave operator unseal") })
	node.AwaitReady()
	page, _, _ := strings.Cut(testguide.Document(t, "reference/apps.md"), "## Choose an identity")
	operator.run(strings.Join(testguide.Scripts(page), "\n"))
	// The service gets a password that rotates, starting at version 1.
	operator.run(`conclave kv metadata purge secret/payments/billing/prod/config --yes
		openssl rand -hex 24 | conclave kv put secret/payments/billing/prod/config user=billing password=- --class password
		conclave rotation policy create billing path=secret/payments/billing/prod/config class=password max_age=60d rotator=generate`)
	// The observer has the root token, because the first operator's certificate lasts only a year.
	observer := operator.with("CONCLAVE_TOKEN_FILE=" + filepath.Join(operator.dir, "shares", "root-token"))

	prod, dev := newServer(t, operator, node, "prod"), newServer(t, operator, node, "dev")
	firstCA := prod.context().CA
	for step := 1; step <= steps; step++ {
		days := step * stepDays
		offset := time.Duration(days) * day
		node.SetClock(offset)
		awaitClusterTime(observer, offset)
		observer.run("conclave operator confirm-time --yes")
		if step == steps/2-1 {
			operator.run("conclave operator ca rotate")
		}
		for _, s := range []*server{prod, dev} {
			s.advance(offset)
		}
		version := 1 + days/rotationDays
		testwait.Within(t, 3*time.Minute, func() error {
			return observer.check(fmt.Sprintf("conclave kv get %s --version %d --field password", prod.secret, version))
		})
		prod.program.await(fmt.Sprintf("start %d with %s", version, observer.run("conclave kv get "+prod.secret+" --field password")))
		if strings.Contains(prod.program.output(), fmt.Sprintf("start %d ", version+1)) {
			t.Fatalf("by day %d, the program was restarted without a new password:\n%s", days, prod.program.output())
		}
		dev.run("conclave kv get " + dev.secret)
		if _, stderr, code := dev.try("conclave kv get " + prod.secret); code != 2 || !strings.Contains(stderr, "no policy allows read") {
			t.Fatalf("on day %d, the dev twin read the secret of prod: exit code %d, %s", days, code, stderr)
		}
	}
	testwait.Eventually(t, func() error {
		if out := observer.run("conclave read sys/ca -o json"); strings.Contains(out, `"former"`) {
			return errors.New("the previous CA is still trusted")
		}
		return nil
	})
	prod.run("conclave kv get " + prod.secret)
	if string(prod.context().CA) == string(firstCA) {
		t.Error("the server has not adopted the new CA")
	}
	observer.run("conclave env check --service payments/billing --env prod")
}

// check returns an error unless a script succeeds.
func (s *shell) check(script string) error {
	if _, stderr, code := s.try(script); code != 0 {
		return fmt.Errorf("%s: %s", script, stderr)
	}
	return nil
}

// awaitClusterTime reads the cluster's time from the expiration of a new token.
func awaitClusterTime(s *shell, offset time.Duration) {
	testwait.Within(s.t, 3*time.Minute, func() error {
		stdout, stderr, _ := s.try("conclave enroll token create probe --policy default --ttl 1s -o json")
		var token struct{ Expires time.Time }
		if json.Unmarshal([]byte(stdout), &token) != nil || time.Until(token.Expires) < offset-day {
			return fmt.Errorf("the cluster's time has not jumped: %v %s", token.Expires, stderr)
		}
		return nil
	})
}

// server is a machine with its own clock that runs one app. Its shell has the app's identity.
type server struct {
	*shell
	secret, clock, identity string
	program                 *job
}

func newServer(t *testing.T, operator *shell, node *harness.Node, environment string) *server {
	dir, role := t.TempDir(), "app.payments.billing."+environment
	s := &server{
		secret: "secret/payments/billing/" + environment + "/config",
		clock:  filepath.Join(dir, "clock"), identity: filepath.Join(dir, "state", role, "identity.json"),
	}
	variable, _, _ := strings.Cut(node.Clock(), "=")
	path := strings.TrimSpace(operator.run("echo $PATH"))
	s.shell = &shell{t, dir, []string{"HOME=" + dir, "PATH=" + path, variable + "=" + s.clock}}
	if environment == "dev" {
		operator.run("echo development | conclave kv put " + s.secret + " password=- --class password")
	}
	s.run("mkdir bin credstore && head -c 8 /dev/zero >clock")
	operator.run("conclave app credential billing --env " + environment + " --out " + filepath.Join(dir, "credstore", role))
	unit := testguide.UnitScript(t, operator.run("conclave app show billing --snippet --env "+environment), dir)
	const program = "#!/bin/sh\necho >>starts\necho \"start $(wc -l <starts) with $PASSWORD\"\nexec tail -f /dev/null\n"
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "unit.sh"), []byte(unit), 0o600), os.WriteFile(filepath.Join(dir, "program"), []byte(program), 0o600)); err != nil {
		t.Fatal(err)
	}
	s.run("install program bin/billing")
	s.program = s.start("bash -e unit.sh")
	s.program.await("start 1 ")
	s.shell = s.with("CONCLAVE_CONTEXT=" + s.identity)
	return s
}

func (s *server) context() client.Config {
	config, err := client.ReadContext(s.identity)
	if err != nil {
		s.t.Fatal(err)
	}
	return config
}

// advance moves the server's clock, and waits until its running service has a certificate with
// half of its validity left.
func (s *server) advance(offset time.Duration) {
	f, err := os.OpenFile(s.clock, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.Write(binary.NativeEndian.AppendUint64(nil, uint64(offset)))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		s.t.Fatal(err)
	}
	testwait.Within(s.t, 3*time.Minute, func() error {
		s.program.await("start 1 ") // fails if the service has exited
		chain, err := ca.ParseCertificates(s.context().Certificate)
		if err == nil && time.Until(chain[0].NotAfter) < offset+15*day {
			err = errors.New("on day " + strconv.Itoa(int(offset/day)) + ", the certificate is not renewed:\n" + s.program.output())
		}
		return err
	})
}
