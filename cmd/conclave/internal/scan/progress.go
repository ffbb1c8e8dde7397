package scan

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"

	"github.com/conclave-secrets/conclave/scan"
)

const barWidth = 30

// showProgress draws a bar on a terminal once a scan has taken half a second.
func showProgress(o *scan.Options) (stop func()) {
	if !term.IsTerminal(int(os.Stderr.Fd())) || o.OnSkip != nil {
		return func() {}
	}
	progress, done := new(scan.Progress), make(chan struct{})
	o.Progress = progress
	var drawing sync.WaitGroup
	drawing.Go(func() {
		width := 0
		for wait := 500 * time.Millisecond; ; wait = 100 * time.Millisecond {
			select {
			case <-done:
				fmt.Fprintf(os.Stderr, "\r%*s\r", width, "")
				return
			case <-time.After(wait):
				line := progressLine(progress.Done.Load(), progress.Total.Load(), progress.Bytes.Load())
				width = max(width, len(line))
				fmt.Fprintf(os.Stderr, "\r%-*s", width, line)
			}
		}
	})
	return func() {
		close(done)
		drawing.Wait()
	}
}

func progressLine(done, total, bytes int64) string {
	if total == 0 {
		return "Scanning: " + humanize.IBytes(uint64(bytes))
	}
	done = min(done, total) // files can appear during a scan
	return fmt.Sprintf("[%-*s] %3d%%  %d of %d  %s", barWidth, strings.Repeat("=", int(done*barWidth/total)), done*100/total, done, total, humanize.IBytes(uint64(bytes)))
}
