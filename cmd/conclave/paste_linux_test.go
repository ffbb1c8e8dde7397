package main

import (
	"bufio"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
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
		"bracketed":   {paste: bracketed("Hi Sam,\r\r> "+strings.Join(sam, "\r> ")+"\r\rThanks,\rAda\r") + "\r", want: parsed},
		"in parts":    {paste: sam[0] + "\r", rest: strings.Join(sam[1:], "\r") + "\r", want: parsed},
		"cut off":     {paste: sam[0] + "\r", rest: "\r", want: "incomplete or mistyped"},
		"two of them": {paste: strings.Join(invite("ada"), "") + "\r" + strings.Join(sam, "") + "\r", want: "several invitations"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openDialog(t).start(t.TempDir(), "login")
			d.answer(0, test.paste)
			if test.rest != "" {
				d.await(askedForRest)
				d.send(test.rest)
			}
			if d.finish(); !strings.Contains(d.shown, test.want) || strings.Contains(d.shown, sam[1]) {
				t.Errorf("the screen shows %q", d.shown)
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
