package server

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/server/machine"
	"github.com/conclave-secrets/conclave/transport/status"
)

// LocalSocket is the name of the socket in the data directory on which a node that belongs to a
// cluster answers, from its start to its end and sealed too. Whoever may open it operates this
// machine.
const LocalSocket = "node.sock"

// local answers on the node's own socket.
type local struct{ node *node }

// RequestRestart implements conclavev1.LocalServer.
func (l *local) RequestRestart(ctx context.Context, _ *conclavev1.RequestRestartRequest) (*conclavev1.RequestRestartResponse, error) {
	return new(conclavev1.RequestRestartResponse), l.node.core.Restarts.Request(ctx)
}

// localSys serves only the status on the node's own socket.
type localSys struct {
	conclavev1.UnimplementedSysServer
	node *node
}

// Status implements conclavev1.SysServer.
func (l *localSys) Status(ctx context.Context, _ *conclavev1.StatusRequest) (*conclavev1.StatusResponse, error) {
	return l.node.core.LocalStatus(ctx)
}

// endRestart tells the cluster that this node serves again, so that others may restart.
func (n *node) endRestart(ctx context.Context) error {
	for !n.ready() {
		if !sleep.For(ctx, 100*time.Millisecond) {
			return nil
		}
	}
	return n.core.Restarts.End(ctx)
}

// serveLocal serves the node's own socket until stop is called.
func (n *node) serveLocal() (stop func(), err error) {
	return serveSocket(n.machine, filepath.Join(n.cfg.DataDir, LocalSocket), n.logger, func(g *grpc.Server) {
		status.Register(g, conclavev1.Local_ServiceDesc, &local{node: n})
		status.Register(g, conclavev1.Sys_ServiceDesc, &localSys{node: n})
	})
}

// stopPatience is how long calls on a socket may go on once it is to end.
const stopPatience = 5 * time.Second

// serveSocket serves a socket in the data directory until stop is called, which lets calls that are
// under way end first.
func serveSocket(m machine.Machine, path string, logger *slog.Logger, register func(*grpc.Server)) (stop func(), err error) {
	for _, old := range []string{path, path + ".new"} { // after a crash
		if err := os.Remove(old); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	l, err := m.ListenLocally(path)
	if err != nil {
		return nil, err
	}
	g := grpc.NewServer(status.Options(logger)...)
	register(g)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = g.Serve(l)
	}()
	return func() {
		late := time.AfterFunc(stopPatience, g.Stop)
		defer late.Stop()
		g.GracefulStop()
		<-done
		_ = os.Remove(path)
	}, nil
}
