// Package gossip tells members where the others are and whether they seem to live.
//
// It is a hint and decides nothing: who belongs to the cluster is a matter of the replicated state,
// and who answers at an address must prove its name there. All members share one key, which keeps
// strangers out but does not tell members apart, and a stranger can still flood the port. So let
// gossip listen on a private network.
package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/hashicorp/memberlist"
)

// Meta is what a member says of itself.
type Meta struct {
	ID          string `json:"id"` // node id, "n1"
	Incarnation uint64 `json:"incarnation"`
	Peer        string `json:"peer"` // host:port for other members
	API         string `json:"api"`  // host:port for clients
}

// Options configures a Gossip.
type Options struct {
	Name      string          // unique in the cluster, "n1.17"
	Bind      string          // host:port to listen on
	Advertise string          // host:port by which others reach it; default: as Bind
	Key       []byte          // 32 bytes, required
	Seeds     func() []string // host:port of the gossip of other members
	Port      *Port           // if set, Bind is open already; the Gossip that New returns closes it
	Meta      Meta
	Logger    *slog.Logger

	probe  time.Duration // how often a member is probed; tests want it short
	settle time.Duration // how long the others may need to hear of a new key
}

// Member is a member that seems to live.
type Member struct {
	Name    string
	Address string // host:port of its gossip
	Meta    Meta
}

// Gossip is this node's part in the gossip.
type Gossip struct {
	list    *memberlist.Memberlist
	chatter *log.Logger
	keys    *memberlist.Keyring
	settle  time.Duration
	alive   directory
	seeds   func() []string
	log     *slog.Logger
}

// rejoin is how often members that are missing are looked for.
const rejoin = 10 * time.Second

// New starts to listen. Run does the rest, and ends it.
func New(o Options) (*Gossip, error) {
	if len(o.Key) != 32 {
		return nil, fault.New(fault.Invalid, "gossip needs a key of 32 bytes")
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	conf := memberlist.DefaultLANConfig()
	var err error
	if conf.BindAddr, conf.BindPort, err = split(o.Bind); err != nil {
		return nil, err
	}
	conf.BindAddr = cmp.Or(conf.BindAddr, "0.0.0.0")
	if conf.AdvertiseAddr, conf.AdvertisePort, err = split(o.Advertise); err != nil {
		o.Logger.Warn("gossip is choosing its advertise address automatically", "error", err)
	}
	if host, _, _ := net.SplitHostPort(o.Advertise); net.ParseIP(host) == nil && net.ParseIP(conf.BindAddr).IsUnspecified() {
		own, err := net.InterfaceAddrs()
		if err != nil {
			return nil, err
		}
		conf.AdvertiseAddr = outside(conf.AdvertiseAddr, own)
	}
	conf.Name = o.Name
	if conf.Keyring, err = memberlist.NewKeyring(nil, o.Key); err != nil {
		return nil, err
	}
	conf.EnableCompression, conf.MsgpackUseNewTimeFormat = false, true
	conf.TCPTimeout = 3 * time.Second
	conf.GossipInterval = 500 * time.Millisecond // each one wakes an idle node
	if o.probe > 0 {
		conf.ProbeInterval, conf.ProbeTimeout = o.probe, o.probe/2
	}
	// A member that died may come back at another address as soon as its death is known.
	conf.DeadNodeReclaimTime = time.Millisecond
	// What memberlist reports can be caused by any stranger who sends a packet, so it is for
	// debugging alone.
	chatter := slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug)
	conf.Logger = chatter
	meta, err := json.Marshal(o.Meta)
	if err != nil || len(meta) > memberlist.MetaMaxSize {
		return nil, fault.Wrap(err, fault.Invalid, "the addresses of this node are too long for gossip")
	}
	g := &Gossip{chatter: chatter, keys: conf.Keyring, settle: cmp.Or(o.settle, 3*time.Second), seeds: o.Seeds, log: o.Logger, alive: directory{members: map[string]Member{}}}
	conf.Delegate, conf.Events = delegate(meta), &g.alive
	if o.Port != nil {
		conf.Transport = o.Port.transport
	}
	if g.list, err = memberlist.Create(conf); err != nil {
		return nil, fault.Wrap(err, fault.Precondition, "gossip cannot listen on %s", o.Bind)
	}
	return g, nil
}

// split returns the IP address of a host, "" for none, and the port.
func split(address string) (ip string, port int, err error) {
	if address == "" {
		return "", 0, nil
	}
	host, p, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fault.Wrap(err, fault.Invalid, "%q is not HOST:PORT", address)
	}
	if port, err = strconv.Atoi(p); err != nil {
		return "", 0, fault.Wrap(err, fault.Invalid, "%q is not a port number", p)
	}
	if host == "" {
		return "", port, nil
	}
	found, err := net.ResolveIPAddr("ip", host)
	if err != nil {
		return "", port, fault.Wrap(err, fault.Unavailable, "the name %q has no address", host)
	}
	return found.String(), port, nil
}

// outside returns the address by which other machines reach this one, whose name may stand for the
// loopback here: Debian gives it 127.0.1.1.
func outside(named string, own []net.Addr) string {
	if ip := net.ParseIP(named); ip != nil && !ip.IsLoopback() {
		return named
	}
	for _, a := range own {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return cmp.Or(named, "127.0.0.1")
}

// Run keeps this node in touch with the others until ctx ends, then takes leave of them.
func (g *Gossip) Run(ctx context.Context) error {
	tick := time.NewTicker(rejoin)
	defer tick.Stop()
	for ctx.Err() == nil {
		g.join(ctx)
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	if err := g.list.Leave(time.Second); err != nil {
		g.log.Debug("gossip stopped without notifying the other members", "error", err)
	}
	// memberlist does not wait for its own goroutines, and they would write to a log that may have
	// ended.
	defer g.chatter.SetOutput(io.Discard)
	return g.list.Shutdown()
}

// join looks for the others as long as fewer are known than there should be. That also mends a
// gossip that has fallen apart, which memberlist does not do.
func (g *Gossip) join(ctx context.Context) {
	seeds := slices.Compact(slices.Sorted(slices.Values(g.seeds())))
	if g.list.NumMembers() > len(seeds) {
		return
	}
	for _, seed := range seeds {
		if ctx.Err() != nil {
			return
		}
		if _, err := g.list.Join([]string{seed}); err != nil {
			g.log.Info("gossip cannot reach a member", "address", seed, "error", err)
		}
	}
}

// Members returns the members that seem to live, this one included.
func (g *Gossip) Members() []Member {
	g.alive.mu.Lock()
	defer g.alive.mu.Unlock()
	return slices.Collect(maps.Values(g.alive.members))
}

// directory is a memberlist.EventDelegate. memberlist changes its own nodes while others may read
// them.
type directory struct {
	mu      sync.Mutex
	members map[string]Member
}

func (d *directory) NotifyJoin(n *memberlist.Node) {
	m := Member{Name: n.Name, Address: n.Address()}
	if json.Unmarshal(n.Meta, &m.Meta) != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.members[n.Name] = m
}

func (d *directory) NotifyUpdate(n *memberlist.Node) { d.NotifyJoin(n) }

func (d *directory) NotifyLeave(n *memberlist.Node) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.members, n.Name)
}

// delegate is the memberlist.Delegate of a member that has nothing to say but its Meta.
type delegate []byte

func (d delegate) NodeMeta(int) []byte           { return d }
func (delegate) NotifyMsg([]byte)                {}
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (delegate) LocalState(bool) []byte          { return nil }
func (delegate) MergeRemoteState([]byte, bool)   {}
