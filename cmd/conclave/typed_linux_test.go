package main

import (
	"fmt"
	"os"
	"os/exec"

	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
)

func init() { programs["typed"] = typed }

// typed runs its arguments like a command that a person typed. Use it after "ttyin -stdin", which
// alone is like a script at a terminal.
func typed() {
	c := exec.Command(os.Args[1], os.Args[2:]...)
	c.Stdin, c.Stdout, c.Stderr = os.Stdin, os.Stdout, os.Stderr
	wait, err := testterminal.StartTyped(c)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(125)
	}
	_ = wait()
	os.Exit(c.ProcessState.ExitCode())
}
