//go:build accept && linux

// Package clocks runs clusters with wrong clocks, and corrects them.
package clocks

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const day = 24 * time.Hour

type world struct {
	*harness.Cluster
	t *testing.T
	// files are the backups and audit files from before the clocks were wrong.
	files []string
}

// Twelve seconds with clocks that were ahead left nodes that rejected each other, a CRL that was
// not valid yet, and purged revocations, keys and audit files.
func TestWrongClocksDestroyNothing(t *testing.T) {
	t.Parallel()
	for _, wrong := range []int{1, 3} {
		for _, offset := range []time.Duration{time.Hour, 25 * day, 730 * day, -time.Hour, -25 * day, -730 * day} {
			if testsize.Short() && (wrong != 3 || offset != 25*day) {
				continue
			}
			t.Run(fmt.Sprintf("%d clocks by %v", wrong, offset), func(t *testing.T) {
				t.Parallel()
				w := start(t)
				w.restart(wrong, offset)
				if wrong == 3 && offset > 0 {
					w.awaitGap(true)
				}
				letJobsRun()
				w.restart(wrong, 0)
				if offset < 0 { // the files of that period seem old now
					letJobsRun()
				}
				w.check()
			})
		}
	}
}

// By the wrong time, the operator's certificate has expired, so nobody could set the time back.
func TestClocksCorrectedWithoutRestart(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "core tests the same correction")
	w := start(t)
	for _, offset := range []time.Duration{730 * day, 0} {
		for _, n := range w.Nodes {
			n.SetClock(offset)
		}
		w.awaitGap(offset != 0)
		letJobsRun()
	}
	w.check()
}

// A sealed node cannot renew its certificate, and the key holders rejected it.
func TestSharesUnsealANodeWithAFutureCertificate(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}})
	n := c.Nodes[0]
	n.SetClock(25 * day)
	awaitStatus := func(want string) {
		testwait.Eventually(t, func() error {
			if out, err := c.Try("", "status"); !strings.Contains(fmt.Sprint(out, err), want) {
				return fmt.Errorf("want %q: %s %v", want, out, err)
			}
			return nil
		})
	}
	awaitStatus("unseal --expired")
	n.Kill()
	n.SetClock(0)
	n.Start()
	testwait.Eventually(t, func() error {
		_, err := c.Try(strings.Join(c.Shares[:3], "\n")+"\n", "operator", "unseal", "--expired")
		return err
	})
	awaitStatus("serving")
}

// letJobsRun outlasts the longest pause of the jobs that purge or renew.
func letJobsRun() { <-time.After(15 * time.Second) }

func start(t *testing.T) *world {
	key := filepath.Join(t.TempDir(), "seal.key")
	if err := os.WriteFile(key, fmt.Appendf(nil, "%x", sha256.Sum256([]byte(rand.Text()))), 0o600); err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, Cluster: harness.New(t, harness.Options{Build: harness.Build{Instrumented: true}, Configure: func(n *harness.Node) {
		n.Configure(fmt.Sprintf("seal \"file\" {\npath = %q\n}\naudit {\nmax_age = \"7d\"\n}", key))
	}})}
	w.Init("--seal", "file")
	w.Nodes[0].AwaitReady()
	w.Join()
	w.AwaitVoters()
	backups := t.TempDir()
	for _, line := range []string{
		"pki setup example.internal --yes",
		"pki issue good.example.internal --out " + w.Dir + "/good",
		"pki issue revoked.example.internal --out " + w.Dir + "/revoked",
		"pki revoke --yes --file " + w.Dir + "/revoked/tls.crt",
		"secrets enable transit",
		"write transit/keys/k type=aes256-gcm96",
		"write transit/keys/k/config deletion_allowed=true",
		"delete transit/keys/k --yes",
		"write secret/metadata/timed delete_version_after=50m",
		"kv put secret/timed v=1",
		"operator snapshot schedule set --every 1h --keep 1 --dir " + backups,
	} {
		w.Run("", strings.Fields(line)...)
	}
	testwait.Eventually(t, func() error {
		listed := w.Run("", "operator", "snapshot", "list")
		found := regexp.MustCompile(`(?m)^(\S+\.archive) .* scheduled`).FindStringSubmatch(listed)
		if found == nil {
			return errors.New(listed)
		}
		w.files = []string{filepath.Join(backups, found[1])}
		return nil
	})
	for _, n := range w.Nodes {
		w.files = append(w.files, filepath.Join(n.Dir, "audit", "0000000000000000.jsonl"))
	}
	return w
}

// restart starts all nodes again, some of them with another clock, and waits until they are
// unsealed.
func (w *world) restart(wrong int, offset time.Duration) {
	for _, n := range w.Nodes {
		n.Kill()
	}
	for i, n := range w.Nodes {
		if i < wrong {
			n.SetClock(offset)
		}
		n.Start()
	}
	w.AwaitReady()
}

func (w *world) awaitGap(want bool) {
	testwait.Eventually(w.t, func() error {
		_, metrics, err := w.Nodes[0].Get("/metrics")
		if err == nil && strings.Contains(metrics, "\nconclave_unverified_time_seconds 0\n") == want {
			err = fmt.Errorf("the time is verified: %t", want)
		}
		return err
	})
}

func (w *world) check() {
	t := w.t
	w.awaitGap(false)
	for _, n := range w.Nodes {
		c := w.Client(n)
		testwait.Eventually(t, func() error {
			_, err := c.Call(t.Context(), "read", "secret/data/timed", nil)
			return err
		})
	}
	testwait.Eventually(t, func() error { return w.verify("good") })
	if err := w.verify("revoked"); err == nil || !strings.Contains(err.Error(), "certificate revoked") {
		t.Errorf("the revoked certificate: %v", err)
	}
	if _, err := w.Client().Call(t.Context(), "write", "transit/keys/k/undelete", nil); err != nil {
		t.Errorf("the deleted key: %v", err)
	}
	if out := w.Run("", "kv", "list", "secret"); !strings.Contains(out, "timed") {
		t.Errorf("the secret is not listed: %s", out)
	}
	for _, file := range w.files {
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
	}
	w.Run("", "pki", "issue", "new.example.internal", "--out", w.Dir+"/new")
	if err := w.verify("new"); err != nil {
		t.Errorf("a new certificate: %v", err)
	}
}

// verify asks OpenSSL about a certificate, with the present CRL.
func (w *world) verify(name string) error {
	crl, err := w.Try("", "read", "pki/issuer/default/crl", "--field", "crl")
	dir := filepath.Join(w.Dir, name)
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "crl.pem"), []byte(crl), 0o600)); err != nil {
		return err
	}
	openssl := exec.CommandContext(w.t.Context(), "openssl", "verify", "-crl_check", "-CRLfile", "crl.pem", "-CAfile", "ca.crt", "-untrusted", "tls.crt", "tls.crt")
	openssl.Dir = dir
	if out, err := openssl.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}
