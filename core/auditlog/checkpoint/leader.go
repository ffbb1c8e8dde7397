package checkpoint

import (
	"context"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// heartbeat is the time between two checkpoints of an idle cluster.
	heartbeat = time.Hour
	// answerTime is how long a member may take for its head. After a start, it reads a file first.
	answerTime = 5 * time.Second
)

// draft is a checkpoint before it is signed.
type draft struct {
	// follows is the revision of the checkpoint before it.
	follows  uint64
	sequence uint64
	heads    []audit.Head
	// changed says that a log has new records.
	changed bool
}

// lead signs checkpoints until the term ends. An idle cluster only exchanges heads.
func (s *Store) lead(ctx context.Context, _ uint64) error {
	pause := s.Interval
	if c, _ := newest(s.Host.State()); c != nil { // or frequent elections would prevent checkpoints
		pause = min(max(s.Interval-time.Since(c.Time), time.Second), s.Interval)
	}
	for ; sleep.For(ctx, pause); pause = s.Interval {
		now := s.Host.State()
		if _, err := state.Unsealed(now); err != nil || s.Admit(now) != nil {
			continue
		}
		d := s.gather(ctx)
		_, err := domain.Try(ctx, s.Host, func(tx *state.Tx) error {
			due, err := s.due(tx, d)
			if due && err == nil {
				_, err = s.sign(tx, d)
			}
			return err
		})
		if err := domain.IgnoreTransient(err); err != nil && !fault.Is(err, fault.Unavailable) && !fault.Is(err, fault.Unknown) {
			return err
		}
	}
	return nil
}

func (s *Store) due(tx *state.Tx, d *draft) (bool, error) {
	c, _ := newest(tx.View.State())
	if d.changed || c == nil || time.Since(c.Time).Abs() >= max(heartbeat, s.Interval) {
		return true, nil
	}
	k, err := loadSigner(tx)
	if err != nil {
		return false, err
	}
	defer k.wipe()
	_, exposed, err := s.exposed(tx.View, k)
	return exposed, err
}

// gather asks all members for their heads. A member that does not answer keeps its previous one.
func (s *Store) gather(ctx context.Context) *draft {
	now, query := s.Host.State(), new(peerv1.AuditHeadQuery)
	previous, revision := newest(now)
	if previous == nil {
		previous = new(audit.ClusterCheckpoint)
	} else {
		query.Previous = previous.Text()
	}
	members := member.All(now)
	d := &draft{follows: revision, sequence: previous.Sequence + 1}
	for _, reply := range member.AskAll[*peerv1.AuditHeadAnswer](ctx, s.Host, answerTime, query) {
		m, a := members[reply.Server], reply.Response
		if m == nil { // it has just joined, and is in the next checkpoint
			continue
		}
		if a.GetSize() > 0 && len(a.Root) == tlog.HashSize {
			d.heads = append(d.heads, audit.Head{
				Node: m.Id, Incarnation: m.Incarnation, Sequence: d.sequence, Size: a.Size, Root: tlog.Hash(a.Root), Last: a.Last, Broken: a.Broken,
			})
			d.changed = d.changed || a.Changed
		} else if h := previous.Head(m.Id); h != nil && h.Incarnation == m.Incarnation {
			d.heads = append(d.heads, *h)
		}
	}
	return d
}

// sign buffers a draft as the newest checkpoint.
func (s *Store) sign(tx *state.Tx, d *draft) (*audit.ClusterCheckpoint, error) {
	tx.Open(openNewest)
	if revisionIn(tx.View.State()) != d.follows {
		return nil, domain.ErrConflict
	}
	// Like the records, a checkpoint has the time of the machine.
	c := &audit.ClusterCheckpoint{Cluster: state.Cluster(tx.View.State()), Sequence: d.sequence, Time: time.Now(), Revision: tx.View.Revision().Index, Heads: d.heads}
	k, err := s.currentSigner(tx, c.Time)
	defer k.wipe()
	if err == nil {
		err = c.Sign(k.seed())
	}
	if err != nil {
		return nil, err
	}
	tx.PutOpen(openNewest, []byte(c.Text()))
	return c, nil
}

func (s *Store) signNow(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AuditCheckpoint, error) {
	tx := state.Whole(call.Tx)
	d, err := engine.Ask(ctx, call, "heads", func(ctx context.Context) (*draft, error) { return s.gather(ctx), nil })
	if err != nil {
		return nil, err
	}
	// The job may have been faster. Its heads were taken at about the same time, but perhaps before
	// the request, so the heads are asked for again.
	if revisionIn(tx.View.State()) != d.follows {
		if d, err = engine.Ask(ctx, call, "heads again", func(ctx context.Context) (*draft, error) { return s.gather(ctx), nil }); err != nil {
			return nil, err
		}
	}
	c, err := s.sign(tx, d)
	if err != nil {
		return nil, err
	}
	tx.After(s.record)
	return describe(c, tx.View.State()), nil
}
