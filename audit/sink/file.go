package sink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
)

// appendLines appends each message as a line.
func appendLines(b []byte, batch []message) []byte {
	for _, m := range batch {
		b = append(append(b, m.body...), '\n')
	}
	return b
}

// locate returns the directory that a path must stay in, and the path within it.
func (scope Scope) locate(path string) (dir, name string, err error) {
	switch {
	case path == "":
		return "", "", invalid("specify the path as the address")
	case scope.Trusted && !filepath.IsAbs(path):
		return "", "", invalid("the path must be absolute")
	case scope.Trusted:
		return filepath.Dir(path), filepath.Base(path), nil
	case scope.Directory == "":
		return "", "", fault.New(fault.Precondition, "files and Unix sockets are disabled for sinks added through the API; "+
			"set audit_sink_dir in the configuration of every node, or use stdout")
	}
	if name = path; filepath.IsAbs(path) {
		name, _ = filepath.Rel(scope.Directory, path)
	}
	if !filepath.IsLocal(name) || filepath.Clean(name) == "." {
		return "", "", invalid("the path must be below %s, which is audit_sink_dir in the node's configuration", scope.Directory)
	}
	return scope.Directory, filepath.Clean(name), nil
}

// blocking is a transport whose write cannot be interrupted, such as that to a full pipe or a hung
// network file system. The write runs on, so that the node can stop.
type blocking struct {
	write   func([]byte) error
	release func()
	lines   []byte
	// running has the result of the last write, until it is read.
	running chan error
}

func (t *blocking) send(ctx context.Context, batch []message) (receipt, error) {
	t.lines = appendLines(t.lines[:0], batch)
	done := make(chan error, 1)
	go func() { done <- t.write(t.lines) }()
	select {
	case err := <-done:
		return receipt{}, err
	case <-ctx.Done(): // Only close follows.
		t.running = done
		return receipt{}, errors.New("the write did not finish")
	}
}

func (t *blocking) close() {
	if t.running == nil {
		t.release()
		return
	}
	go func() { <-t.running; t.release() }()
}

// catchSIGPIPE keeps a closed standard output from ending the process.
var catchSIGPIPE = sync.OnceFunc(func() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) })

func openStdout(*Sink, Scope) (transport, error) {
	return &blocking{release: func() {}, write: func(lines []byte) error {
		catchSIGPIPE()
		_, err := os.Stdout.Write(lines)
		return err
	}}, nil
}

type discard struct{}

func openDiscard(*Sink, Scope) (transport, error)                { return discard{}, nil }
func (discard) send(context.Context, []message) (receipt, error) { return receipt{}, nil }
func (discard) close()                                           {}

var modes = map[string]fs.FileMode{"": 0o600, "0600": 0o600, "600": 0o600, "0640": 0o640, "640": 0o640, "0644": 0o644, "644": 0o644}

// file appends to a file, and creates it again after a log rotation has moved it.
type file struct {
	dir, name string
	mode      fs.FileMode
	open      *os.File
}

func openFile(s *Sink, scope Scope) (transport, error) {
	dir, name, err := scope.locate(s.settings.Address)
	if err != nil {
		return nil, err
	}
	f := &file{dir: dir, name: name, mode: modes[s.settings.Mode]}
	if f.mode == 0 {
		return nil, invalid("the mode must be 0600, 0640 or 0644")
	}
	return &blocking{write: f.write, release: f.close}, nil
}

func (f *file) close() {
	if f.open != nil {
		_ = f.open.Close() // It is synced, or its lines are written again.
		f.open = nil
	}
}

func (f *file) write(lines []byte) error {
	err := f.reopen()
	if err == nil {
		_, err = f.open.Write(lines)
	}
	if err == nil {
		err = f.open.Sync()
	}
	if err != nil {
		f.close()
	}
	return err
}

func (f *file) reopen() error {
	if f.open != nil {
		open, err := f.open.Stat()
		named, missing := os.Stat(filepath.Join(f.dir, f.name))
		if err == nil && missing == nil && os.SameFile(open, named) {
			return nil
		}
		f.close()
	}
	if err := os.MkdirAll(f.dir, 0o750); err != nil {
		return err
	}
	root, err := os.OpenRoot(f.dir) // No link leads out of it.
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(filepath.Dir(f.name), 0o750); err != nil {
		return err
	}
	before, missing := root.Stat(f.name)
	if missing == nil && !before.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", filepath.Join(f.dir, f.name))
	}
	if f.open, err = root.OpenFile(f.name, os.O_CREATE|os.O_RDWR|os.O_APPEND, f.mode); err != nil {
		return err
	}
	if missing != nil { // The umask must not narrow the mode.
		return errors.Join(f.open.Chmod(f.mode), fsync.Dir(filepath.Join(f.dir, filepath.Dir(f.name))))
	}
	// A crash or a full disk may have left a part of a line.
	last := []byte{'\n'}
	if _, _ = f.open.ReadAt(last, max(before.Size()-1, 0)); last[0] != '\n' {
		_, err = f.open.WriteString("\n")
	}
	return err
}
