// Package program is the seal "exec", which lets an external program encrypt.
//
// The program gets one more argument, "wrap" or "unwrap". It reads bytes from standard input and
// writes the result to standard output. No secret is in its arguments or its environment.
package program

import (
	"bytes"
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// These exit codes from sysexits.h select the kind of an error. With any other, the service counts
// as unavailable.
const (
	ExitWrongKey = 65
	ExitDenied   = 77
)

// Seal implements seal.Wrapper.
type Seal struct {
	// Command is the absolute path of the program, and its first arguments.
	Command []string
}

// Wrap implements seal.Wrapper. The result does not name the arguments, because the API shows it.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	blob, _, err := Run(ctx, slices.Concat(s.Command, []string{"wrap"}), plaintext)
	return seal.Wrapped{Key: s.Command[0], Blob: blob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	plaintext, _, err := Run(ctx, slices.Concat(s.Command, []string{"unwrap"}), w.Blob)
	if err != nil {
		return nil, err
	}
	return b.Detach(plaintext)
}

// Run runs a command and returns its output and exit code. When ctx ends, the command is killed
// with its process group.
func Run(ctx context.Context, command []string, input []byte) (output []byte, code int, err error) {
	c := exec.CommandContext(ctx, command[0], command[1:]...)
	stdout, stderr := newCapture(64<<10), newCapture(4<<10)
	defer secret.Wipe(stdout.data[:cap(stdout.data)])
	c.Stdin, c.Stdout, c.Stderr = bytes.NewReader(input), stdout, stderr
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	c.WaitDelay = time.Second // a daemon that it starts can keep the pipes open
	err = c.Run()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, -1, fault.New(fault.Unavailable, "%s did not finish in time and was killed", command[0])
	case exited:
		kind := fault.Unavailable
		switch exit.ExitCode() {
		case ExitWrongKey:
			kind = fault.Invalid
		case ExitDenied:
			kind = fault.Denied
		}
		reason := strings.TrimSuffix(exit.Error()+": "+cloud.Excerpt(string(stderr.data)), ": ")
		return nil, exit.ExitCode(), fault.New(kind, "%s failed with %s", command[0], reason)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return nil, -1, fault.New(fault.Unavailable, "cannot run the program: %v", err)
	case len(stdout.data) == 0 || len(stdout.data) == cap(stdout.data):
		return nil, 0, fault.New(fault.Unavailable, "the output of %s is empty or too large", command[0])
	}
	return bytes.Clone(stdout.data), 0, nil
}

// capture keeps the beginning of a stream in one buffer, so that no copy is left to wipe.
type capture struct{ data []byte }

func newCapture(size int) *capture { return &capture{make([]byte, 0, size)} }

func (c *capture) Write(p []byte) (int, error) {
	c.data = append(c.data, p[:min(len(p), cap(c.data)-len(c.data))]...)
	return len(p), nil
}
