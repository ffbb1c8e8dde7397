//go:build linux

package harness

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// Profiled is the build for measurements: the shipped one, unless PROFILE asks for profiles.
func Profiled() Build { return Build{Instrumented: os.Getenv("PROFILE") != ""} }

// Profile keeps a CPU profile of each node in the folder PROFILE while something runs, for at least
// five seconds. Without the variable it does nothing. The nodes must run Profiled().
func (c *Cluster) Profile(t *testing.T, name string, run func()) {
	dir := os.Getenv("PROFILE")
	if dir == "" {
		return
	}
	var group sync.WaitGroup
	for _, n := range c.Nodes {
		group.Go(func() {
			r, err := http.Get(n.Telemetry() + "/debug/pprof/profile?seconds=5")
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = r.Body.Close() }()
			profile, err := io.ReadAll(r.Body)
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, name+"-"+n.ID+".pprof"), profile, 0o600)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	run()
	group.Wait()
}
