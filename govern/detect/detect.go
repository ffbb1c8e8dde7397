// Package detect raises events for suspicious requests.
//
// Each node follows its own audit log, so detections add nothing to the request path, see rules.go.
// It hands them to the leader, who raises each once. Then it writes an event to its log. After a
// restart it reads the end of its log again, where a detection without that event is still to do.
package detect

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// prefix has a record for each detection that must not be raised again yet.
	prefix = "core/detections/"
	// eventsPath is followed by the rule in the path of an audit event.
	eventsPath = "sys/detections/"
	// reread is how many records before the end a node starts.
	reread = 50_000
	// linesAtOnce bounds how long the keys are in use, and maxPending what waits for a leader.
	// Beyond it, the log is the queue.
	linesAtOnce = 5000
	maxPending  = 5000
	// perReport keeps a transaction small although each detection can go to 100 webhooks.
	perReport = 20
)

// Store detects and raises. Set all exported fields.
type Store struct {
	Host   domain.Host
	Mounts *mount.Router
	Log    *audit.Log
	Node   string

	mu sync.Mutex
	// follower and rules are nil while the node is sealed. Then resume is where to go on.
	follower *audit.Follower
	rules    *rules
	resume   audit.Position
}

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Run: s.Run, Records: engine.Declare(engine.RestoreNever, prefix+"*"), Answer: s.answer, Keep: func(open func(string) bool) {
		if !open("") {
			s.forget()
		}
	}}
}

// forget drops the names and paths that a sealed node must not hold.
func (s *Store) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.follower != nil {
		s.resume = s.follower.Position()
		s.follower.Close()
	}
	s.follower, s.rules = nil, nil
}

// Run follows the log until ctx ends.
func (s *Store) Run(ctx context.Context) {
	defer s.forget()
	s.mu.Lock()
	s.resume = s.Log.SyncedTo()
	s.mu.Unlock()
	for failing := false; sleep.About(ctx, time.Second); {
		more, err := true, error(nil)
		for more && err == nil && ctx.Err() == nil {
			err = domain.Read(s.Host, func(root *state.View) (err error) {
				more, err = s.scan(root)
				return err
			})
		}
		if err == nil {
			err = s.flush(ctx)
		}
		if err = domain.IgnoreTransient(err); err != nil && !failing && ctx.Err() == nil {
			s.Host.Logger().Warn("cannot evaluate the audit log for detections", "cause", fault.Detail(err))
		}
		failing = err != nil
	}
}

// scan reads on, and reports whether there is more.
func (s *Store) scan(root *state.View) (more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.follower == nil {
		s.follower, s.rules = s.Log.Follow(s.resume-min(s.resume, reread)), newRules(s.Mounts, s.Node)
	}
	s.rules.begin(root, s.Host.Node().Now())
	defer s.rules.end()
	for range linesAtOnce {
		if len(s.rules.pending) >= maxPending {
			return false, nil
		}
		line, err := s.follower.Next()
		switch _, gap := errors.AsType[*audit.Gap](err); {
		case gap:
		case err == io.EOF:
			return false, nil
		case err != nil:
			return false, err
		default:
			s.rules.take(line.Text)
		}
	}
	return true, nil
}

// flush raises what is pending. What the leader does not take stays for the next time.
func (s *Store) flush(ctx context.Context) error {
	s.mu.Lock()
	var all []*peerv1.Detection
	if s.rules != nil {
		all = slices.Collect(maps.Values(s.rules.pending))
	}
	s.mu.Unlock()
	var local, shared []*peerv1.Detection
	err := domain.Read(s.Host, func(root *state.View) error {
		for _, d := range all {
			needed, err := needsLeader(root, d)
			if err != nil {
				return err
			}
			if needed {
				shared = append(shared, d)
			} else {
				local = append(local, d)
			}
		}
		return nil
	})
	if err == nil {
		err = s.settle(ctx, local, nil)
	}
	for some := range slices.Chunk(shared, perReport) {
		if err != nil {
			break
		}
		receipt := s.report(ctx, &peerv1.DetectionReport{Detections: some})
		if len(receipt.GetFirst()) != len(some) {
			break
		}
		err = s.settle(ctx, some, receipt)
	}
	return err
}

// needsLeader is false for what no webhook wants and no record must remember, which then costs no
// Raft entry.
func needsLeader(root *state.View, d *peerv1.Detection) (bool, error) {
	if root.Passive() != nil {
		return false, nil
	}
	if d.Type == firstRead || d.Type == "" {
		return true, nil
	}
	for _, v := range audiences(root, d) {
		hooks, err := webhook.All(v.Begin(false))
		if err != nil || slices.ContainsFunc(hooks, func(h *webhook.Info) bool { return h.Subscribes(d.Type) }) {
			return true, err
		}
	}
	return false, nil
}

// audiences are the namespaces whose webhooks get an event: the detection's own, and the root.
func audiences(root *state.View, d *peerv1.Detection) []*state.View {
	if v, open := root.In(d.NamespaceId); open && d.NamespaceId != "" {
		return []*state.View{v, root}
	}
	return []*state.View{root}
}

func (s *Store) report(ctx context.Context, report *peerv1.DetectionReport) *peerv1.DetectionReceipt {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	receipt, _ := s.Host.Report(ctx, report).(*peerv1.DetectionReceipt)
	return receipt
}

// settle writes the audit events of detections, and forgets them.
func (s *Store) settle(ctx context.Context, all []*peerv1.Detection, receipt *peerv1.DetectionReceipt) (err error) {
	var end audit.Position
	for i, d := range all {
		if d.Type == "" || d.Type == firstRead && receipt != nil && receipt.First[i] != d.Data["request_id"] {
			continue // another node has seen an earlier read
		}
		if end, err = s.Log.Append(trail.Redact(eventOf(d))); err != nil {
			return err
		}
	}
	s.mu.Lock()
	for _, d := range all {
		if s.rules != nil {
			delete(s.rules.pending, d.Key)
		}
	}
	s.mu.Unlock()
	return s.Log.Synced(ctx, end)
}

func eventOf(d *peerv1.Detection) *audit.Record {
	event := state.AuditEvent{Namespace: d.NamespaceId, What: strings.TrimPrefix(eventsPath, "sys/") + strings.TrimPrefix(d.Type, "detection.")}
	for _, name := range slices.Sorted(maps.Keys(d.Data)) {
		if name != "node" { // the record has that
			event.Fields = append(event.Fields, audit.Field{Name: name, Value: d.Data[name]})
		}
	}
	event.Fields = append(event.Fields, audit.Field{Name: "key", Value: d.Key})
	return format.Rated(event.Record())
}

// answer is the leader's: it remembers and raises in one transaction.
func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	report, ok := message.(*peerv1.DetectionReport)
	if !ok {
		return nil
	}
	receipt := new(peerv1.DetectionReceipt)
	_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		receipt.First = nil
		for _, d := range report.Detections {
			first, err := s.raise(tx, d)
			if err != nil {
				return err
			}
			receipt.First = append(receipt.First, first)
		}
		return nil
	})
	if err != nil {
		receipt.First = nil
	}
	return receipt
}

// raise returns the request that was first detected under a key.
func (s *Store) raise(tx *state.Tx, d *peerv1.Detection) (first string, err error) {
	now, views := s.Host.Node().Now(), audiences(tx.View, d)
	home, first := tx.In(views[0]), d.Data["request_id"]
	known, ok, err := home.Get(prefix + d.Key)
	live := ok && known.Index.Expires > now.Unix()
	if live {
		first = string(known.Value)
	}
	if err != nil || live && d.Type != "" {
		return first, err
	}
	home.Put(prefix+d.Key, &engine.Record{Index: engine.Index{Expires: now.Unix() + d.RememberSeconds}, Value: []byte(first)})
	if d.Type == "" {
		return first, nil
	}
	data := map[string]any{}
	for name, value := range d.Data {
		data[name] = value
	}
	for _, v := range views {
		if err := s.Host.Raise(tx.In(v), now, d.Type, data); err != nil {
			return "", err
		}
	}
	return first, nil
}
