package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// UndeliveredError reports that a response did not reach the user.
type UndeliveredError struct{ Err error }

func (u UndeliveredError) Error() string { return u.Err.Error() }
func (u UndeliveredError) Unwrap() error { return u.Err }

// results is standard output.
type results struct{ io.Writer }

func (r results) Write(b []byte) (int, error) {
	n, err := r.Writer.Write(b)
	if err != nil {
		err = UndeliveredError{fmt.Errorf("failed to write the response: %w", err)}
	}
	return n, err
}

// SyncOutput makes sure that output to a file is on its disk. Some disks report only then that they
// are full.
func SyncOutput() error {
	if info, err := os.Stdout.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	if err := os.Stdout.Sync(); err != nil {
		return UndeliveredError{fmt.Errorf("failed to write the response: %w", err)}
	}
	return nil
}

// CatchSIGPIPE lets a command report that its output is a closed pipe, in place of ending there.
// The signal is not ignored, because programs that the command starts, such as a browser, would
// inherit that.
func CatchSIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// IdempotencyFlag is the name of the flag that WithIdempotencyKey adds.
const IdempotencyFlag = "idempotency-key"

// WithIdempotencyKey is for commands whose response the cluster returns only once, such as a token.
// It sends the request with an idempotency key, and prints the key if the response is not
// delivered.
func WithIdempotencyKey(c *cobra.Command) *cobra.Command {
	c.Flags().String(IdempotencyFlag, "", "replay the response of an earlier request, using the `key` from its error message")
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		CatchSIGPIPE()
		key := c.Flag(IdempotencyFlag).Value
		if key.String() == "" {
			Must(key.Set(rand.Text()))
		}
		err := run(c, args)
		if err == nil {
			err = SyncOutput()
		}
		if errors.As(err, new(UndeliveredError)) {
			err = fmt.Errorf("%w\nTo get the same response, repeat the command within 10 minutes with --%s %s", err, IdempotencyFlag, key)
		}
		return err
	}
	return c
}

// IdempotentContext returns the context for the request of a WithIdempotencyKey command.
func IdempotentContext(c *cobra.Command) context.Context {
	if !isGivenOnce(c) {
		return c.Context()
	}
	return client.WithIdempotencyKey(c.Context(), c.Flag(IdempotencyFlag).Value.String())
}

func isGivenOnce(c *cobra.Command) bool { return c.Flag(IdempotencyFlag) != nil }
