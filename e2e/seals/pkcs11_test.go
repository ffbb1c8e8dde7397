//go:build accept && linux

package seals

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/pkcs11"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

const softHSM = "/usr/lib/softhsm/libsofthsm2.so"

func TestSoftHSM(t *testing.T) {
	testsize.FullOnly(t, "it needs SoftHSM")
	testsize.Alone(t)
	if _, err := exec.LookPath("pkcs11-tool"); err != nil {
		t.Skip("needs pkcs11-tool (Debian package opensc)")
	}
	if _, err := os.Stat(softHSM); err != nil {
		t.Skip("needs SoftHSM (Debian package softhsm2)")
	}
	dir, pin := t.TempDir(), rand.Text()
	setting := "SOFTHSM2_CONF=" + sealtest.File(t, "directories.tokendir = ", t.TempDir(), "\n")
	env := append(os.Environ(), setting)
	newToken := func(label string) {
		run(t, env, "", "softhsm2-util", "--init-token", "--free", "--label", label, "--pin", pin, "--so-pin", pin)
	}
	newKey := func(label string) {
		run(t, env, "", "pkcs11-tool", "--module", softHSM, "--token-label", "conclave", "-l", "-p", pin, "--keygen", "--key-type", "AES:32", "--label", label, "--sensitive")
	}
	for _, label := range []string{"twice", "conclave", "twice"} {
		newToken(label)
	}
	for _, label := range []string{"unseal", "other", "twice", "twice"} {
		newKey(label)
	}
	// The script records each start of the helper.
	helper, calls := filepath.Join(dir, "helper"), filepath.Join(dir, "calls")
	run(t, nil, "", "go", "build", "-C", harness.Root(), "-o", helper+".real", "./cmd/conclave-pkcs11")
	run(t, nil, fmt.Sprintf("#!/bin/sh\necho \"$@\" >>%q\n%s exec \"$0.real\" \"$@\"\n", calls, setting), "sh", "-c", `cat >"$0"; chmod 700 "$0"`, helper)

	working := pkcs11.Seal{Helper: helper, Library: softHSM, TokenLabel: "conclave", KeyLabel: "unseal", PINFile: sealtest.File(t, pin, "\r\n")}
	with := func(change func(*pkcs11.Seal)) pkcs11.Seal { s := working; change(&s); return s }
	sealtest.Run(t, sealtest.Subject{
		Working: working, OtherKey: with(func(s *pkcs11.Seal) { s.KeyLabel = "other" }),
		Denied:      with(func(s *pkcs11.Seal) { s.PINFile = sealtest.File(t, "wrong") }),
		Unavailable: with(func(s *pkcs11.Seal) { s.TokenLabel = "unplugged" }),
	})
	for want, s := range map[string]pkcs11.Seal{
		"2 tokens have the label":         with(func(s *pkcs11.Seal) { s.TokenLabel = "twice" }),
		"several AES keys have the label": with(func(s *pkcs11.Seal) { s.KeyLabel = "twice" }),
		"no AES key with the label":       with(func(s *pkcs11.Seal) { s.KeyLabel = "none" }),
		"cannot load the library":         with(func(s *pkcs11.Seal) { s.Library = calls }),
	} {
		if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	c := start(t, 3, block("pkcs11", "helper", helper, "lib", softHSM, "token_label", "conclave", "key_label", "unseal", "pin_file", working.PINFile))
	c.coldStart()
	c.killAll()
	if strings.Contains(string(c.read(calls)), pin) {
		t.Error("the PIN is in the helper's arguments")
	}
	c.write(calls, nil)
	c.write(working.PINFile, []byte("wrong"))
	c.restartAll()
	c.staysSealed(map[string]string{"pkcs11": "access denied"})
	for _, n := range c.Nodes {
		c.eventually(func() error { // the alarm follows the second attempt
			if !strings.Contains(string(c.read(n.Log)), `"alarm":"seal/pkcs11"`) {
				return fmt.Errorf("%s has no alarm", n.ID)
			}
			return nil
		})
	}
	if logins := strings.Count(string(c.read(calls)), "\n"); logins != len(c.Nodes) {
		t.Errorf("%d nodes have tried the wrong PIN %d times", len(c.Nodes), logins)
	}
	c.write(working.PINFile, []byte(pin))
	c.serves()
}
