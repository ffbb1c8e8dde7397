// Package evidence creates signed evidence packs for auditors, and records each item's result
// daily.
//
// The leader evaluates the items (package collect), writes the pack (audit/evidencepack) and
// stores it in parts, from where the author and the person who signs off download it. See
// docs/internals/design/governance.md#evidence.
package evidence

import (
	"context"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/govern/evidence/collect"
	"github.com/conclave-secrets/conclave/govern/evidence/framework"
	"github.com/conclave-secrets/conclave/govern/evidence/packs"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Parts are what a Store is made of.
type Parts struct {
	collect.Sources
	Checkpoints *checkpoint.Store
	Authority   *authority.Store
	// Full reports whether the disks have no room for more, and may be nil.
	Full    func() bool
	Version string
}

// Store is the domain. Make it with New.
type Store struct {
	Parts
	// turn lets one evaluation run at a time, because each holds the whole inventory in memory.
	turn chan struct{}
}

// New returns a store.
func New(p Parts) *Store { return &Store{Parts: p, turn: make(chan struct{}, 1)} }

// Domain has the routes, the records and the job of evidence.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Records: engine.Declare(engine.RestoreWithCluster,
			packs.Prefix+"*", partsPrefix+"*", fencePath, daysPrefix+"*", schedulesPrefix+"*", framework.Prefix+"*", journal.Prefix+"*"),
		Sys: engine.Administering(impact.Neutral, domain.ForOperators(append(framework.Routes(isScheduled),
			engine.Handle(engine.Write, "evidence/packs", "create an evidence pack", s.create).Affecting(impact.Describe),
			engine.Handle(engine.Read, "evidence/packs", "list evidence packs", listPacks),
			engine.Handle(engine.Read, "evidence/packs/{id}/parts/{number}", "download a part of an evidence pack", readPart),
			engine.Handle(engine.Read, "evidence/packs/{id}", "read the results and the sign-off of an evidence pack", readPack),
			engine.Handle(engine.Write, "evidence/packs/{id}/sign-off", "sign off an evidence pack", s.signOff).Approving(checkSigner),
			engine.Handle(engine.Read, "evidence/days", "read the daily results of a framework", readDays),
			engine.Handle(engine.Read, "evidence/schedules", "list the schedules of evidence packs", listSchedules),
			engine.Handle(engine.Write, "evidence/schedules/{framework}", "schedule the evidence packs of a framework", s.writeSchedule),
			engine.Handle(engine.Delete, "evidence/schedules/{framework}", "delete a schedule and keep its packs", deleteSchedule),
			engine.Handle(engine.Write, "evidence/rehearsals", "record a restore rehearsal", recordRehearsal),
		)...)...),
		Jobs:   []cluster.Job{{Name: "evidence", Run: s.run}},
		Tidy:   []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: abandonedParts, WhileHeld: true}},
		Answer: s.Answer,
	}
}

// begin waits for its turn, and signs the checkpoint that a run rests on. The caller calls done.
func (s *Store) begin(ctx context.Context, caller *access.Caller, since time.Time) (run *collect.Run, done func(), err error) {
	if s.Full != nil && s.Full() {
		return nil, nil, fault.New(fault.Exhausted, "the cluster's disks are too full to store evidence; free some space first")
	}
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, fault.New(fault.Exhausted, "the leader is busy with other evidence; try again in a minute")
	}
	done = func() { <-s.turn }
	signed, err := s.Checkpoints.Fresh(ctx)
	if err != nil {
		done()
		return nil, nil, err
	}
	return &collect.Run{Sources: &s.Sources, Caller: caller, Since: since, Now: s.Host.Node().Now(), Checkpoint: signed}, done, nil
}

func recordRehearsal(_ context.Context, call *engine.Call, in *conclavev1.RestoreRehearsal) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	if err := engine.CheckLine("the snapshot", in.Snapshot, 1024); err != nil {
		return nil, err
	}
	if in.Snapshot == "" || in.ClusterId != state.Cluster(tx.View.State()) {
		return nil, fault.New(fault.Invalid, "a rehearsal must name a snapshot of this cluster; connect to the cluster that saved it")
	}
	return new(conclavev1.Nothing), journal.Add(tx, call.Now, journal.Rehearsal, &journal.Entry{
		Object: in.Snapshot, By: call.Author(), Detail: fmt.Sprintf("restored %d records in %ds", in.Records, in.RestoreSeconds),
	})
}
