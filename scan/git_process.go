package scan

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
)

// repository runs plumbing commands, whose output no setting of the user changes.
type repository struct {
	ctx context.Context
	dir string
}

func (r repository) command(args ...string) *exec.Cmd {
	// A replacement would hide the original object, and the monitor is a program that the
	// repository names.
	options := []string{"-C", r.dir, "--no-replace-objects", "-c", "core.fsmonitor=false", "-c", "core.deltaBaseCacheLimit=32m"}
	return exec.CommandContext(r.ctx, "git", append(options, args...)...)
}

func (r repository) stream(in io.Reader, read func(io.Reader) error, args ...string) error {
	var message bytes.Buffer
	c := r.command(args...)
	c.Stdin, c.Stderr = in, &message
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return fmt.Errorf("cannot run git: %w", err)
	}
	readErr := read(out)
	_, _ = io.Copy(io.Discard, out) // Wait reports a failure
	if err := c.Wait(); err != nil {
		line, _, _ := strings.Cut(strings.TrimSpace(message.String())+"\n", "\n")
		return fmt.Errorf("git %s failed (%w): %s", args[0], err, line)
	}
	return readErr
}

func (r repository) output(in io.Reader, args ...string) (string, error) {
	var out strings.Builder
	err := r.stream(in, func(r io.Reader) error {
		_, err := io.Copy(&out, r)
		return err
	}, args...)
	return out.String(), err
}

// objectReader reads objects through one git cat-file process, which it starts on demand.
type objectReader struct {
	repo    repository
	process *exec.Cmd
	in      io.WriteCloser
	out     *bufio.Reader
}

func (o *objectReader) start() error {
	c := o.repo.command("cat-file", "--batch")
	in, inErr := c.StdinPipe()
	out, outErr := c.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}
	o.process, o.in, o.out = c, in, bufio.NewReaderSize(out, readSize)
	return nil
}

func (o *objectReader) read(object string, use func(content io.Reader, size int64)) error {
	if o.process == nil {
		if err := o.start(); err != nil {
			return fmt.Errorf("cannot run git: %w", err)
		}
	}
	var id, kind string
	var size int64
	_, _ = io.WriteString(o.in, object+"\n") // the response is missing if this fails
	header, _ := o.out.ReadString('\n')
	if _, err := fmt.Sscan(header, &id, &kind, &size); err == nil {
		content := io.LimitReader(o.out, size)
		use(content, size)
		_, _ = io.Copy(io.Discard, content)
		if _, err := o.out.Discard(1); err == nil {
			return nil
		}
	}
	o.close()
	return fmt.Errorf("git cannot read the object %s; run `git fsck`", object)
}

func (o *objectReader) close() {
	if o.process != nil {
		_ = o.in.Close()
		_, _ = io.Copy(io.Discard, o.out)
		_ = o.process.Wait() // read has reported any failure
		o.process = nil
	}
}
