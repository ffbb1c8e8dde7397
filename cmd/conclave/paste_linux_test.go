package main

import (
	"bufio"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
)

// login read one line of a wrapped invitation, and left the others to the shell.
func TestPasteAtATerminal(t *testing.T) {
	t.Parallel()
	invite := func(name string) (lines []string) {
		token, err := enrolltoken.Encode(&conclavev1.EnrollmentInvitation{Secret: make([]byte, enrolltoken.SecretSize), Ca: make([]byte, 400), Username: name})
		if err != nil {
			t.Fatal(err)
		}
		for line := range slices.Chunk([]byte(token), 76) {
			lines = append(lines, string(line))
		}
		return lines
	}
	const parsed, askedForRest = "contains no CA certificate", "press Enter to stop: "
	sam := invite("sam")
	for name, test := range map[string]struct{ paste, rest, want string }{
		"wrapped":     {paste: strings.Join(sam, "\r") + "\r", want: parsed},
		"in a mail":   {paste: "Hi Sam,\r\r> " + strings.Join(sam, "\r> ") + "\r\rThanks,\rAda", want: parsed},
		"after name":  {paste: "sam\r\n" + strings.Join(sam, "") + "\r\n", want: parsed},
		"in parts":    {paste: sam[0] + "\r", rest: strings.Join(sam[1:], "\r") + "\r", want: parsed},
		"cut off":     {paste: sam[0] + "\r", rest: "\r", want: "incomplete or mistyped"},
		"two of them": {paste: strings.Join(invite("ada"), "") + "\r" + strings.Join(sam, "") + "\r", want: "several invitations"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			keyboard, terminal, err := testterminal.Open()
			if err != nil {
				t.Fatal(err)
			}
			defer keyboard.Close()
			defer terminal.Close()
			login := exec.CommandContext(t.Context(), "conclave", "login")
			login.Env, login.SysProcAttr = []string{"HOME=" + t.TempDir()}, &syscall.SysProcAttr{Setsid: true}
			login.Stdin, login.Stderr = terminal, terminal
			if err := login.Start(); err != nil {
				t.Fatal(err)
			}
			go func() {
				_ = login.Wait()
				_, _ = terminal.WriteString("exited")
			}()
			screen, shown := bufio.NewReader(keyboard), ""
			answer := func(prompt, text string) {
				for !strings.HasSuffix(shown, prompt) && !strings.HasSuffix(shown, "exited") {
					b, err := screen.ReadByte()
					if err != nil {
						t.Fatal(err)
					}
					shown += string(b)
				}
				_, _ = keyboard.WriteString(text)
			}
			answer("(hidden): ", test.paste)
			if test.rest != "" {
				answer(askedForRest, test.rest)
			}
			answer("exited", "")
			if !strings.Contains(shown, test.want) || strings.Contains(shown, sam[1]) {
				t.Errorf("the screen shows %q", shown)
			}
			if left := unread(t, keyboard, terminal); left != "" {
				t.Errorf("the shell gets %q", left)
			}
		})
	}
}

// unread returns what a shell would read next from a terminal.
func unread(t *testing.T, keyboard, terminal *os.File) string {
	if _, err := term.MakeRaw(int(terminal.Fd())); err != nil {
		t.Fatal(err)
	}
	_, _ = keyboard.WriteString("$")
	text, _ := bufio.NewReader(terminal).ReadString('$')
	return strings.TrimSuffix(text, "$")
}
