package wire

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/hashicorp/raft"
)

var errOutdated = errors.New("a newer leader was elected")

// receive takes one snapshot. Raft's main loop, which also answers heartbeats, sees it only when it
// is on this disk and prepared.
func (t *Transport) receive(s Stream) {
	conn, release := t.patient(s.Conn)
	defer release()
	var req raft.InstallSnapshotRequest
	if err := readFrame(conn, &req); err != nil {
		t.options.Logger.Warn("a snapshot transfer did not start", "peer", s.Peer, "error", err)
		return
	}
	resp, err := t.take(conn, s.Peer, &req)
	a := answer{Response: resp}
	if err != nil {
		t.options.Logger.Warn("rejected a snapshot", "peer", s.Peer, "index", req.LastLogIndex, "error", fault.Detail(err))
		a.Error = err.Error()
	}
	if _, err := conn.Write([]byte{done}); err == nil {
		_ = writeFrame(conn, a)
	}
}

func (t *Transport) take(
	conn patient, peer string, req *raft.InstallSnapshotRequest,
) (*raft.InstallSnapshotResponse, error) {
	if err := t.checkSnapshot(peer, req); err != nil {
		return nil, err
	}
	if _, err := t.options.Gate.Admit(peer, req); err != nil {
		return nil, err
	}
	if t.outdated(req) {
		return t.hand(req, strings.NewReader("")) // Raft answers with the newer term
	}
	if !t.install.TryLock() {
		return nil, fault.New(fault.Unavailable, "another snapshot is being installed")
	}
	defer t.install.Unlock()
	if inject.Off("snapshot-spool") {
		return t.hand(req, io.LimitReader(conn, req.Size))
	}
	spool, err := t.spool(conn, req)
	if err != nil {
		return nil, err
	}
	defer spool.Close()
	defer t.keepTelling(conn)()
	if t.options.Prepare != nil {
		release, err := t.options.Prepare(t.guard(spool, req))
		if err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "the snapshot is not usable")
		}
		defer release()
	}
	if err := t.options.Gate.AdmitSnapshot(peer, req); err != nil {
		return nil, err
	}
	inject.Reached("snapshot received", req.LastLogIndex)
	if t.options.Gate.HasCommitted(req.LastLogIndex) { // Raft would go back to its state and configuration
		return &raft.InstallSnapshotResponse{Term: req.Term, Success: true}, nil
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	defer inject.During("snapshot installation")()
	return t.hand(req, spool)
}

func (t *Transport) checkSnapshot(peer string, req *raft.InstallSnapshotRequest) error {
	if err := checkSender(peer, req.RPCHeader); err != nil {
		return err
	}
	if req.SnapshotVersion != raft.SnapshotVersionMax || req.Size < 0 {
		return fault.New(fault.Invalid, "a snapshot of version %d and %d bytes", req.SnapshotVersion, req.Size)
	}
	if err := checkConfiguration(req.Configuration); err != nil {
		return err
	}
	return t.checkTerm(req.Term)
}

func (t *Transport) outdated(req *raft.InstallSnapshotRequest) bool {
	return t.options.Term != nil && req.Term < t.options.Term()
}

// spool copies the snapshot into a file without a name, which goes away by itself.
func (t *Transport) spool(from io.Reader, req *raft.InstallSnapshotRequest) (*os.File, error) {
	f, err := os.CreateTemp(t.options.Dir, "incoming-")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(f.Name())
	if _, err = io.CopyN(f, t.guard(from, req), req.Size); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("receive snapshot: %w", err)
	}
	return f, nil
}

// hand gives the snapshot to Raft and waits until it has taken it.
func (t *Transport) hand(req *raft.InstallSnapshotRequest, data io.Reader) (*raft.InstallSnapshotResponse, error) {
	taken := make(chan raft.RPCResponse, 1)
	select {
	case t.rpcs <- raft.RPC{Command: req, Reader: data, RespChan: taken}:
	case <-t.ctx.Done():
		return nil, raft.ErrTransportShutdown
	}
	select {
	case r := <-taken:
		resp, _ := r.Response.(*raft.InstallSnapshotResponse)
		if resp != nil && resp.Success {
			inject.Reached("snapshot installed")
		}
		return resp, r.Error
	case <-t.ctx.Done():
		return nil, raft.ErrTransportShutdown
	}
}

// keepTelling says "working" until stop is called.
func (t *Transport) keepTelling(conn patient) (stop func()) {
	quit, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(t.options.Timeout / 4)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				_, _ = conn.Write([]byte{working})
			case <-quit:
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-ended
	}
}

// guarded is a reader that ends with an error when its snapshot has become pointless.
type guarded struct {
	io.Reader
	check func() error
}

func (g guarded) Read(b []byte) (int, error) {
	if err := g.check(); err != nil {
		return 0, err
	}
	return g.Reader.Read(b)
}

func (t *Transport) guard(r io.Reader, req *raft.InstallSnapshotRequest) io.Reader {
	return guarded{r, func() error {
		if t.outdated(req) {
			return errOutdated
		}
		return t.ctx.Err()
	}}
}
