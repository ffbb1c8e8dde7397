// Package machine describes what a node needs from the computer that it runs on. The simulation
// runs the shipped assembly on machines of its own.
package machine

import (
	"context"
	"net"
	"os"
	"time"

	"google.golang.org/grpc"

	"github.com/conclave-secrets/conclave/cluster/gossip"
	"github.com/conclave-secrets/conclave/engine"
)

// Machine has a node's network, clocks and disk.
type Machine interface {
	// Listen opens a TCP port.
	Listen(address string) (net.Listener, error)
	// ListenLocally opens a Unix socket, which has its name only once it accepts connections.
	ListenLocally(path string) (net.Listener, error)
	// GossipPort returns an open port for the gossip, or nil if the gossip is to open one.
	GossipPort() *gossip.Port
	// Dial connects to another node, of this cluster or of its partner.
	Dial(ctx context.Context, address string) (net.Conn, error)
	// JoinOptions are for the gRPC connection of a join, which otherwise honors HTTPS_PROXY.
	JoinOptions() []grpc.DialOption

	// Wall is the clock that a node contributes to the cluster time.
	Wall() time.Time
	// Uptime is a clock that never jumps and counts suspensions.
	Uptime() time.Duration

	// Space returns the free and the total bytes of the disk with a directory.
	Space(dir string) (free, size int64, err error)
	// Allocate takes space from the disk for a file.
	Allocate(f *os.File, size int64) error
	// Evict removes a synced file from the page cache.
	Evict(f *os.File)

	// Engines returns the kinds of mounts that the node has besides the built-in ones.
	Engines() []engine.Engine
	// Abort ends the process at once.
	Abort()
}
