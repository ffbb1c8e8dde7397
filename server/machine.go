package server

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/conclave-secrets/conclave/cluster/gossip"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/awake"
	"github.com/conclave-secrets/conclave/internal/socket"
)

// thisMachine is the computer that the process runs on.
type thisMachine struct{ reserved *reservedPorts }

func (m thisMachine) Listen(address string) (net.Listener, error) { return m.reserved.open(address) }

func (thisMachine) ListenLocally(path string) (net.Listener, error) {
	l, err := socket.Listen(path + ".new")
	if err != nil {
		return nil, err
	}
	return l, os.Rename(path+".new", path)
}

func (m thisMachine) GossipPort() *gossip.Port { return m.reserved.takeGossip() }

func (thisMachine) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func (thisMachine) JoinOptions() []grpc.DialOption { return nil }

func (thisMachine) Wall() time.Time { return time.Now() }

func (thisMachine) Uptime() time.Duration { return awake.Uptime() }

func (thisMachine) Space(dir string) (free, size int64, err error) {
	var disk unix.Statfs_t
	err = unix.Statfs(dir, &disk)
	return int64(disk.Bavail) * disk.Bsize, int64(disk.Blocks) * disk.Bsize, err
}

// Allocate does nothing on a file system that cannot allocate.
func (thisMachine) Allocate(f *os.File, size int64) error {
	if err := unix.Fallocate(int(f.Fd()), 0, 0, size); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}

// Evict ignores the errors of file systems that take no advice.
func (thisMachine) Evict(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	_, _ = io.Copy(io.Discard, f) // bbolt would read it back one page at a time
}

func (thisMachine) Engines() []engine.Engine { return nil }

func (thisMachine) Abort() { os.Exit(3) }
