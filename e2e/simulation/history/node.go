package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/server"
)

// node is a machine of a cluster. It outlives its processes.
type node struct {
	w                    *world
	cluster              *cluster
	name, ip, datacenter string
	// operator reaches only this node.
	operator *client.Client
	log      *slog.Logger

	// writing gets a value with each write of the disk, if somebody waits for it.
	writing chan struct{}
	// skew is how far the wall clock is ahead.
	skew atomic.Int64
	// stalls and fills count the faults of the disk.
	stalls, fills atomic.Int32
	// isJoining and isLeaving are set while it is unknown whether the node is a member.
	isJoining, isLeaving atomic.Bool

	// mu is held while the node starts or stops.
	mu      sync.Mutex
	process atomic.Pointer[process]
	disk    string
}

func (n *node) String() string  { return n.name }
func (n *node) address() string { return n.ip + ":8210" }
func (n *node) isRunning() bool { return n.process.Load() != nil }

// process implements machine.Machine for one start of a node.
type process struct {
	*host
	node   *node
	began  time.Time
	cancel context.CancelFunc
	ended  chan struct{}
	// isDead is set by a kill. The goroutines then end unseen: without a network, on a disk that
	// the node no longer has.
	isDead atomic.Bool
}

func (p *process) Wall() time.Time       { return time.Now().Add(time.Duration(p.node.skew.Load())) }
func (p *process) Uptime() time.Duration { return time.Hour + time.Since(p.began) }

func (p *process) Space(string) (free, size int64, err error) {
	if p.node.fills.Load() > 0 {
		return 1 << 20, 100 << 30, nil
	}
	return 50 << 30, 100 << 30, nil
}

func (p *process) Allocate(f *os.File, size int64) error { return f.Truncate(size) }

// AwaitDisk takes time, so that a fault can come between two writes.
func (p *process) AwaitDisk() {
	select {
	case p.node.writing <- struct{}{}:
	default:
	}
	time.Sleep(time.Millisecond)
	for p.node.stalls.Load() > 0 && !p.isDead.Load() {
		time.Sleep(200 * time.Millisecond)
	}
}

func (p *process) Engines() []engine.Engine {
	return []engine.Engine{p.node.w.accounts.engine(p.isDead.Load)}
}

func (p *process) Abort() {
	if !p.isDead.Load() {
		p.node.w.violate(progress, "%s has stopped with a fatal error; see its log", p.node)
	}
}

// logHandler keeps what a dead process says out of its node's log.
type logHandler struct {
	slog.Handler
	process *process
}

func (h logHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return !h.process.isDead.Load() && h.Handler.Enabled(ctx, level)
}

func (h logHandler) WithAttrs(attributes []slog.Attr) slog.Handler {
	return logHandler{h.Handler.WithAttrs(attributes), h.process}
}

// start does nothing if the node is running.
func (n *node) start() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isRunning() {
		return
	}
	cfg := &server.Config{
		NodeID: n.name, DataDir: n.disk, Advertise: n.ip, Datacenter: n.datacenter,
		Listen: &server.Listen{Gossip: net.JoinHostPort(n.ip, strconv.Itoa(gossipPort))},
	}
	must(cfg.Check())
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{host: n.w.network.attach(n.ip), node: n, began: time.Now(), cancel: cancel, ended: make(chan struct{})}
	n.process.Store(p)
	go func() {
		defer close(p.ended)
		err := server.RunOn(ctx, p, cfg, slog.New(logHandler{n.log.Handler(), p}))
		if ctx.Err() == nil && !p.isDead.Load() {
			n.w.violate(progress, "%s has stopped by itself: %v", n, err)
		}
	}()
}

// kill ends the process as SIGKILL does.
func (n *node) kill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.process.Load()
	if p == nil {
		return
	}
	abandoned := n.disk
	n.disk = n.w.copyDisk(n.disk)
	p.isDead.Store(true)
	n.process.Store(nil)
	n.w.network.detach(n.ip)
	p.cancel()
	go func() {
		<-p.ended
		must(os.RemoveAll(abandoned))
	}()
}

// stopTimeout is when systemd sends SIGKILL.
const stopTimeout = 30 * time.Second

// stop ends the process as systemd does.
func (n *node) stop() {
	if p := n.process.Load(); p != nil {
		p.cancel()
		select {
		case <-p.ended:
		case <-time.After(stopTimeout):
		}
		n.kill()
	}
}

// backUp returns a copy of the disk, as a snapshot of the virtual machine does.
func (n *node) backUp() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.w.copyDisk(n.disk)
}

// revert kills the node, and gives it an earlier disk. The audit log of the other one is kept.
func (n *node) revert(backup string) {
	n.kill()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cluster.keepDisk(n.disk)
	n.disk = backup
}

// awaitWrite returns shortly before or after the node writes to its disk.
func (n *node) awaitWrite() {
	select {
	case <-n.writing:
		time.Sleep(n.w.between(0, 3*time.Millisecond))
	case <-time.After(3 * time.Second):
	}
}

// onSocket connects to a socket in the data directory.
func (n *node) onSocket(name string, use func(context.Context, *grpc.ClientConn) error) error {
	p := n.process.Load()
	if p == nil || !p.isOpen(name) {
		return fmt.Errorf("%s does not listen on %s", n, name)
	}
	conn := mustHave(grpc.NewClient("passthrough:///"+net.JoinHostPort(n.ip, name),
		grpc.WithContextDialer(p.Dial), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return use(ctx, conn)
}

func (n *node) status() (*conclavev1.StatusResponse, error) {
	return n.operator.Sys().Status(context.Background(), new(conclavev1.StatusRequest))
}

// copyDisk copies a data directory while no other goroutine runs.
func (w *world) copyDisk(from string) (to string) {
	to = w.newDisk()
	w.stillness.Lock()
	defer w.stillness.Unlock()
	synctest.Wait()
	must(filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		switch {
		case err != nil || entry.Name() == reserveFile:
			return err
		case entry.IsDir():
			return os.MkdirAll(target, 0o700)
		}
		return copyFile(path, target)
	}))
	return to
}

// reserveFile has no content, and a node creates it again.
const reserveFile = "reserve"

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

func (w *world) newDisk() string { return mustHave(os.MkdirTemp(w.dir, "disk-")) }
