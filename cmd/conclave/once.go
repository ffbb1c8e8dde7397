package main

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

// undelivered is the error of an answer that has not reached who asked for it.
type undelivered struct{ error }

func (u undelivered) Unwrap() error { return u.error }

// results is standard output.
type results struct{ io.Writer }

func (r results) Write(b []byte) (int, error) {
	n, err := r.Writer.Write(b)
	if err != nil {
		err = undelivered{fmt.Errorf("failed to write the response: %w", err)}
	}
	return n, err
}

// flushed makes sure that output to a file is on its disk. Some disks report only then that they
// are full.
func flushed() error {
	if info, err := os.Stdout.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	if err := os.Stdout.Sync(); err != nil {
		return undelivered{fmt.Errorf("failed to write the response: %w", err)}
	}
	return nil
}

// keepRunning lets a command report that its output is a closed pipe, in place of ending there. The
// signal is not ignored, because programs that the command starts, such as a browser, would
// inherit that.
func keepRunning() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

const keyFlag = "idempotency-key"

// givenOnce is for commands whose answer the cluster gives a single time, such as a token. It makes
// their call under a key, and names that key if the answer does not arrive.
func givenOnce(c *cobra.Command) *cobra.Command {
	c.Flags().String(keyFlag, "", "replay the response of an earlier request, using the `key` from its error message")
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		keepRunning()
		key := c.Flag(keyFlag).Value
		if key.String() == "" {
			must(key.Set(rand.Text()))
		}
		err := run(c, args)
		if err == nil {
			err = flushed()
		}
		if errors.As(err, new(undelivered)) {
			err = fmt.Errorf("%w\nTo get the same response, repeat the command within 10 minutes with --%s %s", err, keyFlag, key)
		}
		return err
	}
	return c
}

// once is the context of the call whose answer is given once.
func once(c *cobra.Command) context.Context {
	if !isGivenOnce(c) {
		return c.Context()
	}
	return client.WithIdempotencyKey(c.Context(), c.Flag(keyFlag).Value.String())
}

func isGivenOnce(c *cobra.Command) bool { return c.Flag(keyFlag) != nil }
