package program_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/program"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

// script runs shell code, in which $1 is the operation.
func script(code string) program.Seal {
	return program.Seal{Command: []string{"/bin/sh", "-c", code, "sh"}}
}

// storing keeps each input in a directory and returns its name, as a KMS would return a ciphertext.
func storing(dir string) string {
	return fmt.Sprintf(`cd %q; case $1 in wrap) name=$(mktemp XXXXXXXXXXXXXXXX); cat >$name; printf %%s $name;; unwrap) cat "./$(cat)" || exit 65;; esac`, dir)
}

func TestConformance(t *testing.T) {
	t.Parallel()
	sealtest.Run(t, sealtest.Subject{
		Working: script(storing(t.TempDir())), OtherKey: script(storing(t.TempDir())),
		Denied: script("base64 >&2; exit 77"), Unavailable: script("cat >&2; exit 1"),
	})
}

func TestSeedIsOnlyOnStandardInput(t *testing.T) {
	t.Parallel()
	dir, seed := t.TempDir(), sealtest.Random()
	if _, err := script(storing(dir)+`; { env; echo "$@"; } >seen`).Wrap(t.Context(), secret.Copy(seed), sealtest.Binding); err != nil {
		t.Fatal(err)
	}
	if seen, err := os.ReadFile(filepath.Join(dir, "seen")); err != nil || sealtest.Contains(seen, seed) {
		t.Errorf("the seed is in the arguments or the environment: %v", err)
	}
}

func TestUselessPrograms(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{
		"cat":                        "without encryption",
		"base64":                     "without encryption",
		"true":                       "empty or too large",
		"head -c 1000000 /dev/zero":  "empty or too large",
		"echo constant":              "not encrypted by this key",
		"echo no network >&2; false": "exit status 1: no network",
		"kill -9 $$":                 "signal: killed",
	} {
		if _, err := seal.RoundTrip(t.Context(), script(code), sealtest.Binding); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", code, err, want)
		}
	}
}

func TestProgramIsKilledWithItsChildren(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pid")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error)
	go func() {
		_, err := seal.RoundTrip(ctx, script(fmt.Sprintf("sleep 1000 & echo $! >%q.new; mv %[1]q.new %[1]q; wait", file)), sealtest.Binding)
		ended <- err
	}()
	var pid []byte
	testwait.Eventually(t, func() (err error) { pid, err = os.ReadFile(file); return err })
	cancel()
	if err := <-ended; !fault.Is(err, fault.Unavailable) {
		t.Errorf("the error is %v", err)
	}
	testwait.Eventually(t, func() error {
		if stat, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/stat"); err == nil && !strings.Contains(string(stat), ") Z ") {
			return fmt.Errorf("the child still runs: %s", stat)
		}
		return nil
	})
}

// The recipes of the manual have this shape: a command for each direction, with binary data.
func TestWithOpenSSL(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("needs OpenSSL (Debian package openssl)")
	}
	code := fmt.Sprintf(`set -- "$([ $1 = wrap ] && echo -e || echo -d)"; exec openssl enc $1 -aes-256-ctr -pbkdf2 -kfile %q`, sealtest.File(t, "passphrase of a test"))
	if _, err := seal.RoundTrip(t.Context(), script(code), sealtest.Binding); err != nil {
		t.Error(err)
	}
}
