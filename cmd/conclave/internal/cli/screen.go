package cli

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Spinner shows that a command waits. There is one terminal, so there is one of it.
var Spinner spinner

// spinner turns on standard error after a second, if that is a terminal. Any output stops it.
type spinner struct {
	mu   sync.Mutex
	quit chan struct{}
	done chan struct{}
	text atomic.Value
}

func (s *spinner) Start(text string) {
	s.Stop()
	if !stderrIsTerminal() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quit, s.done = make(chan struct{}), make(chan struct{})
	s.text.Store(text)
	go s.spin(s.quit, s.done)
}

// resume starts the spinner again if output has stopped it.
func (s *spinner) resume() {
	s.mu.Lock()
	stopped := s.quit == nil
	s.mu.Unlock()
	if stopped {
		s.Start("waiting for the cluster")
	}
}

// Progress replaces the text with a progress bar.
func (s *spinner) Progress(done, total int) {
	const width = 30
	s.text.Store(fmt.Sprintf("[%-*s] %d/%d", width, strings.Repeat("=", width*done/max(total, 1)), done, total))
}

func (s *spinner) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.quit != nil {
		close(s.quit)
		<-s.done
		s.quit = nil
	}
}

func (s *spinner) spin(quit, done chan struct{}) {
	defer close(done)
	for wait, i := time.Second, 0; ; wait, i = 120*time.Millisecond, i+1 {
		select {
		case <-quit:
			if i > 0 {
				fmt.Fprint(os.Stderr, "\r\x1b[K")
			}
			return
		case <-time.After(wait):
			fmt.Fprintf(os.Stderr, "\r%c %s ", `|/-\`[i%4], s.text.Load())
		}
	}
}

// quiet stops the spinner before something is written.
type quiet struct{ io.Writer }

func (q quiet) Write(b []byte) (int, error) {
	Spinner.Stop()
	return q.Writer.Write(b)
}

// Interactive reports whether standard input is a terminal.
func Interactive() bool { return term.IsTerminal(int(os.Stdin.Fd())) }

// OnInterrupt runs before the process exits on an interrupt during PromptSecret.
var OnInterrupt = func() {}

// PromptSecret prompts for a value without echo. Without a terminal, it fails and suggests the
// alternative in otherwise.
func PromptSecret(c *cobra.Command, question, otherwise string) ([]byte, error) {
	if !Interactive() {
		return nil, Usagef("cannot prompt for %s without a terminal: %s", question, otherwise)
	}
	fmt.Fprintf(c.ErrOrStderr(), "%s (hidden): ", question)
	fd := int(os.Stdin.Fd())
	state, err := term.GetState(fd)
	if err != nil {
		return nil, err
	}
	release := exitOnInterrupt(fd, state)
	answer, err := term.ReadPassword(fd)
	release()
	fmt.Fprintln(c.ErrOrStderr())
	return answer, err
}

// exitOnInterrupt keeps an interrupt from leaving the terminal without echo, until release.
func exitOnInterrupt(fd int, state *term.State) (release func()) {
	interrupted, answered, done := make(chan os.Signal, 1), make(chan struct{}), make(chan struct{})
	signal.Notify(interrupted, os.Interrupt)
	go func() {
		defer close(done)
		select {
		case <-answered:
		case <-interrupted:
			exitInterrupted(fd, state)
		}
	}()
	return func() {
		signal.Stop(interrupted)
		close(answered)
		<-done
	}
}

func exitInterrupted(fd int, state *term.State) {
	_ = term.Restore(fd, state)
	fmt.Fprintln(os.Stderr)
	OnInterrupt()
	os.Exit(ExitFailed)
}

// lineInput is standard input after InputLines has begun to buffer it.
type lineInput struct {
	io.Reader
	lines *textfile.Words
}

// InputLines returns the remaining lines of standard input, so that a command can read several
// secrets.
func InputLines(c *cobra.Command) *textfile.Words {
	in, ok := c.InOrStdin().(lineInput)
	if !ok {
		in = lineInput{c.InOrStdin(), textfile.NewWords(c.InOrStdin())}
		c.SetIn(in)
	}
	return in.lines
}

// ReadSecret prompts for a value without echo, or reads it from standard input in scripts.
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
