//go:build linux

package company

import (
	"os/exec"

	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
)

// AtTerminal returns the user who types commands at a terminal. The text of Input is typed there
// once.
func (u *User) AtTerminal() *User {
	t, other := u.company.t, *u
	keyboard, terminal, err := testterminal.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = keyboard.Close(), terminal.Close() })
	if _, err := keyboard.WriteString(u.input); err != nil {
		t.Fatal(err)
	}
	other.terminal = terminal
	return &other
}

// start starts one of the user's commands.
func (u *User) start(x *exec.Cmd) (wait func() error, err error) {
	if u.terminal != nil {
		return testterminal.StartTyped(x)
	}
	return x.Wait, x.Start()
}
