package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// quietPeriod is the longest time in which a run prints nothing.
const quietPeriod = 30 * time.Second

// progress is the output of a run. It counts the packages, and says what the run is doing when
// nothing else has been printed for a while.
type progress struct {
	mu          sync.Mutex
	out         io.Writer
	done, total int
	running     []string
	quiet       *time.Timer // nil unless the run is in progress
}

func startProgress(out io.Writer, packages int) *progress {
	p := &progress{out: out, total: packages}
	p.mu.Lock()
	defer p.mu.Unlock()
	if packages > 1 {
		fmt.Fprintf(out, "Testing %d packages. Compiling them for the first time takes minutes.\n", packages)
	}
	p.quiet = time.AfterFunc(quietPeriod, p.report)
	return p
}

func (p *progress) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.quiet.Stop()
	p.quiet = nil
}

func (p *progress) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

func (p *progress) started(dir string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = append(p.running, dir)
}

func (p *progress) ended(dir, verdict, detail string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done++
	p.running = slices.DeleteFunc(p.running, func(d string) bool { return d == dir })
	p.print(fmt.Sprintf("%-4s  %s  %s", verdict, dir, detail))
}

func (p *progress) report() {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.quiet == nil:
	case len(p.running) == 0:
		p.print("compiling")
	default:
		p.print("in progress: " + strings.Join(p.running, ", "))
	}
}

func (p *progress) print(line string) {
	fmt.Fprintf(p.out, "[%d/%d] %s\n", p.done, p.total, line)
	if p.quiet != nil {
		p.quiet.Reset(quietPeriod)
	}
}
