package cli

import (
	"fmt"
	"io"
	"os"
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
