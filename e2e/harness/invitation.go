//go:build linux

package harness

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"encoding/base32"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/otp"
)

var (
	totpKey      = regexp.MustCompile(`otpauth://\S*secret=(\w+)`)
	recoveryCode = regexp.MustCompile(`\b\w{4}(-\w{4}){3}\b`)
)

// Passcode returns the current code of a userpass TOTP secret.
func Passcode(secret string) string { return passcodeAhead(secret, 0) }

// PasscodeOnScreen returns a code for the TOTP key that "conclave login" has shown.
func PasscodeOnScreen(screen string) string {
	// The code must outlast two password hashes under load, and a node accepts it 30 s early.
	return passcodeAhead(totpKey.FindStringSubmatch(screen)[1], 25*time.Second)
}

func passcodeAhead(secret string, ahead time.Duration) string {
	key, _ := base32.StdEncoding.WithPadding(base32.NoPadding).DecodeString(secret)
	return otp.Key{Secret: key, Algorithm: "SHA1", Digits: 6, Period: 30}.Code(time.Now().Add(ahead).Unix() / 30)
}

// AcceptInvitation runs "conclave login", replacing its standard input and error. Each recovery
// code is the passcode for one later login.
func AcceptInvitation(t testing.TB, login *exec.Cmd, invitation, password string) (totpSecret string, recoveryCodes []string) {
	t.Helper()
	return AcceptInvitationAhead(t, 0, login, invitation, password)
}

// AcceptInvitationAhead is AcceptInvitation for a cluster whose clocks were moved.
func AcceptInvitationAhead(t testing.TB, ahead time.Duration, login *exec.Cmd, invitation, password string) (totpSecret string, recoveryCodes []string) {
	t.Helper()
	login.Stdin, login.Stderr = nil, nil
	input, inputErr := login.StdinPipe()
	prompts, promptsErr := login.StderrPipe()
	if err := cmp.Or(inputErr, promptsErr, login.Start()); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(3*time.Minute, func() { _ = login.Process.Kill() }).Stop()
	fmt.Fprintf(input, "%s\n%s\n", invitation, password)
	var shown strings.Builder
	for lines := bufio.NewScanner(prompts); lines.Scan(); {
		fmt.Fprintln(&shown, lines.Text())
		if key := totpKey.FindStringSubmatch(lines.Text()); key != nil {
			totpSecret = key[1]
			// The code must outlast two password hashes under load, and a node accepts it 30 s
			// early.
			fmt.Fprintln(input, passcodeAhead(totpSecret, ahead+25*time.Second))
		}
		if totpSecret != "" || strings.Contains(lines.Text(), "already used") {
			_ = input.Close() // no answers are left
		}
	}
	if err := login.Wait(); err != nil {
		t.Fatalf("conclave login: %v\n%s", err, &shown)
	}
	return totpSecret, recoveryCode.FindAllString(shown.String(), -1)
}

// NewPassword returns a random password without adjacent letters. It would otherwise sometimes
// contain a short username, which userpass rejects.
func NewPassword() string { return strings.Join(strings.Split(rand.Text(), ""), "-") }
