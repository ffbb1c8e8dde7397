//go:build !unix

package main

import "os/exec"

// start starts a command, and returns the function that waits for it.
func start(c *exec.Cmd) (wait func() error, err error) { return c.Wait, c.Start() }
