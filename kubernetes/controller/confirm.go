package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// oldest returns the paths of both maps, each with its lower version.
func oldest(a, b map[string]uint32) map[string]uint32 {
	all := map[string]uint32{}
	maps.Copy(all, a)
	for path, number := range b {
		all[path] = min(number, cmp.Or(a[path], number))
	}
	return all
}

// daily is how often versions are confirmed again, because the cluster forgets silent instances.
const daily = 24 * time.Hour

// uses returns the secrets that the pods use. Only versioned secrets have a grace period, so the
// others are listed but never confirmed.
func (w *worker) uses() map[string]client.Use {
	uses := map[string]client.Use{}
	for _, path := range w.staticTargets {
		uses[path] = client.Use{Pending: true}
	}
	if current := w.state.Current.Path; current != "" && w.state.Lease == "" {
		uses[current] = client.Use{Pending: true}
	}
	for path, number := range w.state.TargetsInUse {
		uses[path] = client.Use{Version: number}
	}
	if inUse := w.state.InUse; inUse.Number > 0 {
		uses[inUse.Path] = client.Use{Version: inUse.Number}
	}
	return uses
}

// confirm tells the cluster which versions the pods use, and signs off from all other secrets.
func (w *worker) confirm(ctx context.Context) error {
	uses, program := w.uses(), w.program()
	isKnown := maps.Equal(uses, w.confirmed) && proto.Equal(program, w.reported)
	if isKnown && (len(uses) == 0 || time.Since(w.confirmedAt) < daily) {
		return nil
	}
	if err := w.instance.Report(ctx, client.Report{Uses: uses, Program: program}); err != nil {
		return fmt.Errorf("failed to confirm the versions of %s: %w", w.Spec.Path, err)
	}
	w.confirmed, w.reported, w.confirmedAt = uses, program, time.Now()
	return nil
}

// program describes the workloads for the rollout of their app, or returns nil if the cluster has
// no rollouts. Kubernetes replaces the pods, so they ask for no turn.
func (w *worker) program() *conclavev1.ProgramReport {
	if !w.reports.Load() {
		return nil
	}
	if len(w.Spec.Workloads) == 0 {
		return &conclavev1.ProgramReport{Takes: turn.Never}
	}
	report := &conclavev1.ProgramReport{Takes: turn.Workload, Command: turn.Workload, Replicas: uint32(w.rollout.replicas)}
	versions := maps.Clone(w.state.Targets)
	if versions == nil {
		versions = map[string]uint32{}
	}
	versions[w.state.Current.Path] = w.state.Current.Number
	var changes []*conclavev1.ProgramChange
	inUse, isComplete := w.uses(), w.state.RolledOut == w.state.Revision
	for _, path := range slices.Sorted(maps.Keys(versions)) {
		if number := versions[path]; number != 0 && (isComplete || number != inUse[path].Version) {
			changes = append(changes, &conclavev1.ProgramChange{Path: path, Version: number})
		}
	}
	// A pull request's pods must not stop the rollout of the environment that they inherit from.
	isPreview := strings.Contains(w.state.Current.Path, "/"+reference.Previews+"/")
	switch {
	case isComplete:
		report.Outcome = &conclavev1.ProgramOutcome{Result: turn.Passed, Detail: "pods available", Changes: changes}
	case w.rollout.stalled && !isPreview:
		report.Outcome = &conclavev1.ProgramOutcome{Result: turn.Failed, Detail: "exceeded its progress deadline in Kubernetes", Changes: changes}
	default:
		report.State, report.Changes = turn.Updating, changes
	}
	return report
}
