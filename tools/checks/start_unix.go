//go:build unix

package main

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// ignoredByCaller has the signals that nohup or a shell's & made this process ignore. The Go
// runtime keeps only SIGHUP and SIGINT ignored. fatalSignals still stop the run.
var ignoredByCaller, fatalSignals = classifySignals()

func classifySignals() (ignored, fatal []os.Signal) {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM} {
		if signal.Ignored(s) {
			ignored = append(ignored, s)
		} else {
			fatal = append(fatal, s)
		}
	}
	return ignored, fatal
}

// start starts a command with the default handling of signals, and returns the function that waits
// for it. A child inherits an ignored signal, and a shell in a test then cannot trap it.
func start(c *exec.Cmd) (wait func() error, err error) {
	if len(ignoredByCaller) == 0 {
		return c.Wait, c.Start()
	}
	// A signal with a handler is reset in the child. In its own session, the child still does not
	// get the signals that the caller wanted to ignore, so the fatal ones are forwarded.
	signal.Notify(make(chan os.Signal, 1), ignoredByCaller...)
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, fatalSignals...)
	stopForwarding := func() {
		signal.Stop(terminated)
		close(terminated)
	}
	if err := c.Start(); err != nil {
		stopForwarding()
		return nil, err
	}
	go func() {
		if _, received := <-terminated; received {
			_ = syscall.Kill(-c.Process.Pid, syscall.SIGTERM)
			os.Exit(1)
		}
	}()
	return func() error {
		defer stopForwarding()
		return c.Wait()
	}, nil
}
