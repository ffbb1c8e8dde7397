package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// OnInterrupt runs before the process exits on an interrupt during a prompt.
var OnInterrupt = func() {}

// PromptValue prompts without echo for a secret that is stored. It returns a whole paste, which can
// have several lines, or an error that suggests the alternative in otherwise.
func PromptValue(c *cobra.Command, question, otherwise string) ([]byte, error) {
	if !Interactive() {
		return nil, noTerminal(question, otherwise)
	}
	value, err := prompt(c, hidden(question), keys.value)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%s was not accepted: %w\nEnter it again, or %s", question, err, otherwise)
	}
	return value, err
}

// PromptSecret prompts without echo for one line. Further lines answer the command's next
// questions, so the answer must be one that is verified or repeated, such as a key share or a
// password. Without a terminal, it fails and suggests the alternative in otherwise.
func PromptSecret(c *cobra.Command, question, otherwise string) ([]byte, error) {
	if !Interactive() {
		return nil, noTerminal(question, otherwise)
	}
	return prompt(c, hidden(question), keys.line)
}

// ReadValue is PromptValue at a terminal, and reads a line of standard input in scripts.
func ReadValue(c *cobra.Command, question string) ([]byte, error) {
	if Interactive() {
		return PromptValue(c, question, "pipe it to the command")
	}
	return ReadSecret(c, question)
}

// ReadSecret is PromptSecret at a terminal, and reads a line of standard input in scripts.
func ReadSecret(c *cobra.Command, question string) ([]byte, error) {
	if Interactive() {
		return PromptSecret(c, question, "")
	}
	line, err := InputLines(c).Next()
	if err == io.EOF {
		return nil, Usagef("no %s on standard input", strings.ToLower(question))
	}
	return line, err
}

func hidden(question string) string { return question + " (hidden): " }

func noTerminal(question, otherwise string) error {
	return Usagef("cannot prompt for %s without a terminal: %s", question, otherwise)
}

// prompt prints a text, and calls read while the terminal is in raw mode. Ctrl-C exits.
func prompt[T any](c *cobra.Command, text string, read func() (T, error)) (answer T, err error) {
	Spinner.Stop()
	restore, err := makeRaw()
	if err != nil {
		return answer, err
	}
	if err = keys.readTypedAhead(); err == nil {
		c.PrintErr(text)
		answer, err = read()
	}
	restore()
	if errors.Is(err, errInterrupted) {
		exitInterrupted()
	}
	c.PrintErrln()
	return answer, err
}

// makeRaw also turns on bracketed paste. A signal before restore restores the terminal, and exits.
func makeRaw() (restore func(), err error) {
	signals, fd := make(chan os.Signal, 1), int(os.Stdin.Fd())
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	state, err := term.MakeRaw(fd)
	if err != nil {
		signal.Stop(signals)
		return nil, err
	}
	send := func(sequence string) {
		if takesEscapes(os.Stderr) {
			fmt.Fprint(os.Stderr, sequence)
		}
	}
	send("\x1b[?2004h")
	restored := make(chan struct{})
	go func() {
		defer close(restored)
		_, interrupted := <-signals
		send("\x1b[?2004l")
		_ = term.Restore(fd, state)
		if interrupted {
			exitInterrupted()
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
		<-restored
	}, nil
}

func exitInterrupted() {
	fmt.Fprintln(os.Stderr)
	OnInterrupt()
	os.Exit(ExitFailed)
}
