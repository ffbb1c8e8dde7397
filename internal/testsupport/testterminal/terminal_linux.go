// Package testterminal runs commands on pseudo-terminals.
package testterminal

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// Open returns both ends of a new pseudo-terminal. A command uses terminal, and a test types on
// keyboard and reads the screen from it.
func Open() (keyboard, terminal *os.File, err error) {
	keyboard, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, err
	}
	var n uint32
	err = unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)
	if err == nil {
		n, err = unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, errors.Join(err, keyboard.Close())
	}
	return keyboard, terminal, nil
}

// StartTyped starts a command like one that a person typed: it leads its own process group, CI is
// empty, and its standard error is a terminal. The caller provides the terminal for standard input.
// What the screen shows is copied to c.Stderr. Call wait instead of c.Wait.
func StartTyped(c *exec.Cmd) (wait func() error, err error) {
	screen, terminal, err := Open()
	if err != nil {
		return nil, err
	}
	defer terminal.Close()
	stderr := c.Stderr
	c.Stderr, c.Env = terminal, append(c.Environ(), "CI=", "NO_COLOR=1")
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := c.Start(); err != nil {
		return nil, errors.Join(err, screen.Close())
	}
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		copyScreen(stderr, screen)
	}()
	return func() error {
		err := c.Wait()
		<-copied
		return errors.Join(err, screen.Close())
	}, nil
}

// copyScreen omits carriage returns and the spinner, which appears only if a command is slow. It
// returns when no process has the terminal open.
func copyScreen(to io.Writer, screen io.Reader) {
	in := bufio.NewReader(screen)
	for {
		b, err := in.ReadByte()
		if err != nil {
			return
		}
		if b != '\r' {
			_, _ = to.Write([]byte{b})
			continue
		}
		if next, _ := in.Peek(1); string(next) != "\n" {
			_, _ = in.ReadString('\x1b') // the spinner ends by erasing its line
			_, _ = in.Discard(len("[K"))
		}
	}
}
