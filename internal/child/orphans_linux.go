package child

import (
	"os"
	"os/signal"
	"strconv"
	"syscall"
)

// ReapOrphans collects the processes that this one inherits as the first process of a container,
// until stop is called. It does nothing in any other process.
func ReapOrphans() (stop func()) {
	if os.Getpid() != 1 {
		return func() {}
	}
	exits, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(exits, syscall.SIGCHLD)
	go func() {
		for {
			select {
			case <-exits:
				reap()
			case <-done:
				return
			}
		}
	}()
	return func() {
		signal.Stop(exits)
		close(done)
	}
}

// reap skips this process's own group, which has the commands that other packages start and wait
// for. In a terminal, the program and its orphans share that group.
func reap() {
	owned.Lock()
	defer owned.Unlock()
	ownGroup := strconv.Itoa(syscall.Getpgrp())
	for id, fields := range processes() {
		isOrphan := fields[statParent] == "1" && !owned.ids[id] && (fields[statGroup] != ownGroup || terminal() != nil)
		if isOrphan && fields[statState] == "Z" {
			_, _ = syscall.Wait4(id, nil, syscall.WNOHANG, nil) // groupRuns may have been faster
		}
	}
}
