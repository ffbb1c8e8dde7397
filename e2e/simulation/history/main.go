// History runs one history of a simulated cluster, and prints its outcome. It needs the runtime of
// harness.Instrumented, in which a wait for a mutex does not stop virtual time.
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime/pprof"
	"testing"
	"testing/synctest"
	"time"
)

var (
	seed    = flag.Uint64("seed", 1, "selects the cluster, the faults and the work")
	length  = flag.Duration("length", 30*time.Minute, "the simulated time of a random history")
	script  = flag.String("script", "", "run the scripted history of a checker, such as G1")
	dir     = flag.String("dir", "", "an empty directory for disks, logs and the history")
	profile = flag.String("profile", "", "write a CPU profile to this file")
)

// start is after the dates that the product knows as its own.
var start = time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)

func main() {
	flag.Parse()
	if *profile != "" {
		must(pprof.StartCPUProfile(mustHave(os.Create(*profile))))
	}
	j := newJournal(*dir)
	go j.watchVirtualTime()
	// Only a test can open a bubble. The journal ends the process.
	testing.Main(func(string, string) (bool, error) { return true, nil }, []testing.InternalTest{{Name: "History", F: func(t *testing.T) {
		synctest.Test(t, func(*testing.T) {
			time.Sleep(time.Until(start))
			w := newWorld(j, *dir, *seed)
			if *script == "" {
				w.runRandom(*length)
			} else {
				scripts[*script](w)
			}
			j.end("", "")
		})
	}}}, nil, nil)
}

// must is for failures of the simulation itself.
func must(err error) {
	if err != nil {
		panic(fmt.Sprint("the simulation has failed: ", err))
	}
}

func mustHave[T any](value T, err error) T {
	must(err)
	return value
}
