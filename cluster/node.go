package cluster

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/store"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/awake"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/stall"
)

// Node is this machine's part in the cluster.
type Node struct {
	cfg       Config
	log       *slog.Logger
	store     *store.Store
	snapshots *snapshots
	spares    *spares // also cfg.Network
	applied   *appliedFile

	process     uint64 // see summary
	comparisons comparisons
	conflicts   conflicts
	// compared is the latest leader whose history was compared without the log.
	compared atomic.Pointer[leaderTerm]
	// examining is held to change conflicts or divergence by the result of a comparison.
	examining  sync.Mutex
	divergence atomic.Pointer[Divergence] // the latest, which may be recorded by now
	notices    sync.WaitGroup             // calls of Holder.Noticed
	// savedDivergence is what divergenceFile has. It belongs to watchHistories.
	savedDivergence *Divergence

	instance   atomic.Pointer[instance]   // nil while Raft does not run
	leadership atomic.Pointer[leadership] // nil unless this node leads and answers as the leader

	queue       queue
	outcomes    outcomes
	reads       reads
	readFailure atomic.Pointer[fault.Error]
	brokenLinks atomic.Pointer[[]link]
	// confirmed tells how old the state is.
	confirmed confirmations
	// recoveries are orders to go on without the other members.
	recoveries chan recovery

	installations chan *installation
	shipments     shipments
	progress      atomic.Pointer[Progress] // nil unless this node is elected
	told          atomic.Pointer[told]

	toLeader line // these two belong to serveReads
	asked    uint64

	// current is set if the disk cannot be an old copy, because this process has founded the
	// cluster or has already taken part in it. It belongs to Run.
	current bool

	preference preference // belongs to keepMembers

	syncs stall.Syncs // of the Raft log
	// yielded is when a slow disk last made this node hand over.
	yielded atomic.Pointer[time.Time]

	clock    clock
	clockOff atomic.Bool
	cramped  atomic.Bool                 // see keepRoom
	doubts   atomic.Pointer[fault.Error] // why this node may not answer for the state
	alarms   alarms
	duty     latest[duty]
	behind   latest[mark]
	trip     atomic.Int64 // see distance
	middle   atomic.Int64 // of the voters' clocks, as clock.ahead tells it
}

// Open opens what the node keeps in its directory. A node that was opened must be run, if only with
// an ended context.
func Open(cfg Config) (*Node, error) {
	if cfg.ID == "" || cfg.Dir == "" || cfg.FSM == nil || cfg.Network == nil {
		return nil, fault.New(fault.Invalid, "a cluster node needs an ID, a directory, a state machine and a network")
	}
	cfg.setDefaults()
	spares := newSpares(cfg.Network)
	cfg.Network = spares
	n := &Node{
		cfg: cfg, log: cfg.Logger, clock: clock{start: time.Now(), wall: cfg.Wall}, alarms: alarms{log: cfg.Logger},
		recoveries: make(chan recovery), spares: spares,
		installations: make(chan *installation), shipments: shipments{byReceiver: map[string]*shipment{}},
		queue: newQueue(), reads: reads{wake: make(chan struct{}, 1)},
		process:     rand.Uint64() | 1, // never 0
		comparisons: comparisons{wake: make(chan struct{}, 1), peers: map[string]comparedPeer{}},
		conflicts:   conflicts{members: map[string]conflict{}},
	}
	n.brokenLinks.Store(new([]link))
	n.told.Store(new(told))
	var err error
	// The log comes first: another process that uses it may be writing a snapshot.
	n.store, err = store.Open(store.Options{Path: filepath.Join(cfg.Dir, "raft.db"), Fatal: cfg.Fatal, MakeRoom: cfg.MakeRoom, OnSync: n.noteSync})
	if err != nil {
		return nil, err
	}
	if n.snapshots, err = openSnapshots(cfg.Dir, raftLogger(n.log)); err != nil {
		_ = n.store.Close()
		return nil, fault.Wrap(err, fault.Internal, "cannot use %s for snapshots", cfg.Dir)
	}
	if err = n.loadDivergence(); err == nil {
		n.applied, err = openApplied(cfg.Dir)
	}
	if err != nil {
		_ = n.store.Close()
		return nil, err
	}
	return n, nil
}

func (c *Config) setDefaults() {
	if c.Ready == nil {
		c.Ready = func() bool { return true }
	}
	if c.Stay == nil {
		c.Stay = func() bool { return false }
	}
	if c.SetBack == nil {
		c.SetBack = func(*fsm.State) time.Duration { return 0 }
	}
	if c.Holder == nil {
		c.Holder = noHolder{}
	}
	if c.Full == nil {
		c.Full = func() bool { return false }
	}
	if c.FreeSpace == nil {
		c.FreeSpace = func() (int64, error) { return 0, errors.ErrUnsupported }
	}
	if c.AuditSyncs == nil {
		c.AuditSyncs = new(stall.Syncs)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Fatal == nil {
		c.Fatal = func(err error) { panic(fault.Detail(err)) }
	}
	if c.Wall == nil {
		c.Wall = time.Now
	}
	if c.Uptime == nil {
		c.Uptime = awake.Uptime
	}
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{{&c.Election, 2 * time.Second}, {&c.Patience, 5 * time.Second}, {&c.JobEnd, 10 * time.Second}} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
}

// Bootstrap makes this node the first and only member of a new cluster. Call it before Run; a node
// that has ever been a member refuses.
func (n *Node) Bootstrap() error {
	self := raft.Server{ID: raft.ServerID(n.cfg.ID), Address: raft.ServerAddress(n.cfg.ID)}
	err := raft.BootstrapCluster(n.raftConfig(), n.store, n.store, n.snapshots, nil, raft.Configuration{Servers: []raft.Server{self}})
	if errors.Is(err, raft.ErrCantBootstrap) {
		return fault.Wrap(err, fault.Precondition, "this node already belongs to a cluster; to start over, empty its data directory except for the audit directory")
	}
	n.current = true
	return err
}

// Run takes part in the cluster until ctx ends; then it hands leadership over and stops.
func (n *Node) Run(ctx context.Context) error {
	defer n.store.Close()
	defer n.applied.close()
	defer n.notices.Wait()
	work, stop := context.WithCancel(context.Background())
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	defer n.queue.setOpen(false)
	n.queue.setOpen(true)
	for range proposers {
		group.Go(func() { n.propose(work) })
	}
	group.Go(func() { n.proposeBetween(work) })
	group.Go(func() { n.serveReads(work) })
	group.Go(func() { n.catchUp(work) })
	group.Go(func() { n.receiveSnapshots(work) })
	group.Go(func() { n.answerProbes(work) })
	group.Go(func() { n.boundLog(work) })
	group.Go(func() { n.awaitSilence(work) })
	group.Go(func() { n.watchFitness(work) })
	group.Go(func() { n.keepSpares(work) })
	group.Go(func() { n.checkReads(work) })
	group.Go(func() { n.checkLinks(work) })
	group.Go(func() { n.syncApplied(work) })
	group.Go(func() { n.watchHistories(work) })
	group.Go(func() { n.answerComparisons(work) })
	for _, job := range n.jobs() {
		group.Go(func() { n.serveJob(work, job) })
	}
	for ctx.Err() == nil {
		inst, err := n.begin()
		if err != nil {
			return err
		}
		mend := n.runInstance(ctx, inst)
		n.end(inst)
		if mend == nil {
			continue
		}
		if err := mend(); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) jobs() []Job {
	if n.cfg.Roster == nil {
		return n.cfg.Jobs
	}
	return append([]Job{{Name: "members", Run: n.keepMembers, sealed: true}}, n.cfg.Jobs...)
}

// ReadIndex returns a barrier for reads that began before the call.
func (n *Node) ReadIndex(ctx context.Context) (Barrier, error) {
	if err := n.Serving(); err != nil {
		return Barrier{}, err
	}
	if inject.Off("read-index") {
		return Barrier{Index: n.cfg.FSM.State().Index(), Now: n.Now(), Leader: n.Leader()}, nil
	}
	b := n.reads.join()
	if b == nil {
		return Barrier{}, errStopped
	}
	select {
	case <-b.done:
		return b.barrier, b.err
	case <-ctx.Done():
		return Barrier{}, fault.From(ctx.Err())
	}
}

// View returns a state that includes every write acknowledged before the call, and the time by
// which to judge it.
func (n *Node) View(ctx context.Context) (*fsm.State, time.Time, error) {
	b, err := n.ReadIndex(ctx)
	if err != nil {
		return nil, time.Time{}, err
	}
	s := n.cfg.FSM.State()
	if s.Index() < b.Index {
		soon, cancel := context.WithTimeout(ctx, n.cfg.Patience)
		defer cancel()
		if s, err = n.cfg.FSM.Wait(soon, b.Index); err != nil {
			return nil, time.Time{}, err
		}
	}
	return s, n.clock.now(n.cfg.SetBack(s)), nil
}

// Now is the time of the cluster as far as this node knows it.
func (n *Node) Now() time.Time { return n.clock.now(n.setBack()) }

func (n *Node) setBack() time.Duration { return n.cfg.SetBack(n.cfg.FSM.State()) }

// Leader is the server id of the current leader, or empty. One that was just elected may not serve
// yet, see IsLeader.
func (n *Node) Leader() string {
	inst := n.instance.Load()
	if inst == nil || n.stalled() { // Raft learns of no new leader while it waits for the disk
		return ""
	}
	_, id := inst.LeaderWithID()
	if id != inst.id && !n.Fitness(string(id)).MayProbe { // Raft forgets it only after a timeout
		return ""
	}
	return string(id)
}

// IsLeader reports whether this node leads and takes writes, as far as it knows. Its state has all
// that earlier leaders have acknowledged then, and Now is the time of its term.
func (n *Node) IsLeader() bool {
	t := n.leadership.Load() // it outlasts the term for a moment
	return t != nil && t.stands() && !n.stalled()
}

// Term is the newest term this node knows.
func (n *Node) Term() uint64 { return n.store.Term() }

// Servers lists the members.
func (n *Node) Servers() []Server {
	inst := n.instance.Load()
	if inst == nil {
		return nil
	}
	t, leader := n.leadership.Load(), n.Leader()
	var servers []Server
	if t == nil {
		for _, s := range inst.servers() {
			servers = append(servers, Server{ID: string(s.ID), Voter: s.Suffrage == raft.Voter, Leader: string(s.ID) == leader, Outdated: n.isOutdated(s.ID), Seen: -1})
		}
		return servers
	}
	progress := n.Progress()
	for _, m := range t.survey() {
		s := Server{ID: string(m.ID), Voter: m.votes(), Leader: m.self, Outdated: n.isOutdated(m.ID), Ready: m.ready && m.fresh(), Unavailable: m.unavailable, Index: m.index, Seen: -1}
		s.CatchUp = progress.of(m.ID)
		if !m.heard.IsZero() {
			s.Seen = time.Since(m.heard)
		}
		servers = append(servers, s)
	}
	return servers
}

// Alarms returns the messages of ActiveAlarms.
func (n *Node) Alarms() (messages []string) {
	for _, alarm := range n.ActiveAlarms() {
		messages = append(messages, alarm.Message)
	}
	return messages
}

// ActiveAlarms returns the alarms of this node. The leader also has those of the cluster.
func (n *Node) ActiveAlarms() []Alarm {
	all := n.alarms.list()
	if t := n.leadership.Load(); t != nil && !n.stalled() {
		all = append(all, t.alarms.list()...)
	}
	return all
}

// Serving returns nil while this node may answer for the state, and otherwise why it may not. Being
// sealed is no reason.
func (n *Node) Serving() error {
	if n.stalled() {
		return ErrStalled
	}
	if why := n.doubts.Load(); why != nil {
		return why
	}
	if n.unrecordedDivergence() != nil {
		return errDiverged
	}
	return nil
}

// doubt makes the node refuse to answer for the state, or no longer when why is empty.
func (n *Node) doubt(why string) {
	if why == "" {
		n.doubts.Store(nil)
		n.alarms.clear("state")
		return
	}
	n.alarms.raise("state", "%s", why)
	n.doubts.Store(fault.New(fault.Unavailable, "%s", why))
}

// mayLead reports whether this node would be a useful leader.
func (n *Node) mayLead() bool { return n.cfg.Ready() && n.Serving() == nil && !n.clockOff.Load() }
