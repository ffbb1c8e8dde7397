package findings

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

const (
	// maxStored bounds the findings of a source, including those that are gone.
	maxStored = 20_000
	// seenPrecision keeps a repeated report from rewriting every finding.
	seenPrecision = time.Hour
)

// slot identifies a finding within its source. The line and the commit are not part of it, so a
// finding survives edits and a rebase. Without a value, only the rule and the line tell two apart.
type slot struct{ kind, target, path, value string }

func slotOf(kind, target string, place *conclavev1.FindingPlace, fingerprint []byte) slot {
	if len(fingerprint) == 0 {
		return slot{kind, target, place.Path, fmt.Sprint(place.Line, " ", place.Rule)}
	}
	return slot{kind, target, place.Path, string(fingerprint)}
}

// closes reports whether a finding that a report lacks is gone.
func closes(r *conclavev1.FindingReport, f *finding) bool {
	within := func(root string) bool {
		rest, ok := strings.CutPrefix(f.Place.Path, strings.TrimSuffix(root, "/"))
		return root == "." || ok && (rest == "" || rest[0] == '/' || rest[0] == '!') // "!" leads into an archive
	}
	return r.Complete && f.Kind == r.Kind && f.Target == r.Target && (r.Settings == "" || r.Settings == f.Settings) &&
		(r.ScanId == "" || r.ScanId != f.ScanId) && (len(r.Paths) == 0 || slices.ContainsFunc(r.Paths, within)) && !slices.ContainsFunc(r.Excluded, within)
}

// file applies a queued report and removes it. After an interruption it runs again from the start,
// with the same result.
func (s *Store) file(ctx context.Context, namespace, path string) error {
	var steps []step
	if err := s.read(namespace, func(in *state.View) (err error) {
		steps, err = planFiling(in.Begin(false), path)
		return err
	}); err != nil {
		return err
	}
	return s.commit(ctx, namespace, steps)
}

func planFiling(tx *state.Tx, path string) (steps []step, err error) {
	r, err := state.Read(tx, path, new(peerv1.FindingReportRecord))
	if err != nil {
		return nil, err
	}
	keys, err := loadChain(tx)
	if err != nil {
		return nil, err
	}
	stored := map[slot]*finding{}
	for id, source := range ids(tx.View, "") {
		if source == r.SourceId {
			f, err := load(tx, id)
			if err != nil {
				return nil, err
			}
			stored[slotOf(f.Kind, f.Target, f.Place, keys.lift(f.Fingerprint, f.Depth))] = f
		}
	}
	room, dropped, reported := maxStored-len(stored), uint32(0), map[slot]bool{}
	accounts := map[slot][]*account{}
	for _, found := range r.Report.GetFindings() {
		found.Digest = keys.lift(found.Digest, r.Depth)
		at := slotOf(r.Report.Kind, r.Report.Target, found.Place, found.Digest)
		accounts[at] = withAccounts(accounts[at], found.Accounts)
	}
	for _, found := range r.Report.GetFindings() {
		at := slotOf(r.Report.Kind, r.Report.Target, found.Place, found.Digest)
		found.Accounts = accounts[at]
		switch f := stored[at]; {
		case reported[at]:
		case f != nil && isCurrent(f, r, found):
		case f != nil:
			steps = append(steps, update(f.id, func(f *finding) { see(f, r, found) }))
		case room <= 0:
			dropped++
		default:
			room--
			f = &finding{state.NewID(), &peerv1.FindingRecord{
				Source: r.Source, SourceId: r.SourceId, Kind: at.kind, Target: at.target, Fingerprint: found.Digest, Depth: keys.depth(), FirstSeen: r.Time,
				Reporter: r.Reporter,
			}}
			see(f, r, found)
			steps = append(steps, func(c *change) error { return c.save(f) })
		}
		reported[at] = true
	}
	for at, f := range stored {
		if !reported[at] && f.Removed == 0 && closes(r.Report, f) {
			steps = append(steps, update(f.id, func(f *finding) { f.Removed = r.Time }))
		}
	}
	return append(steps, func(c *change) error { return finishFiling(c.tx, path, r, dropped) }), nil
}

func isCurrent(f *finding, r *peerv1.FindingReportRecord, found *conclavev1.ReportedFinding) bool {
	return f.Removed == 0 && proto.Equal(f.Place, found.Place) && f.Class == found.Class && f.Settings == r.Report.Settings &&
		len(withAccounts(f.Accounts, found.Accounts)) == len(f.Accounts) &&
		!addsPublicKey(f, r, found) && f.ScanId == r.Report.ScanId && r.Time-f.LastSeen < int64(seenPrecision/time.Second)
}

// addsPublicKey trusts only the first reporter, because the key of a revoked certificate would
// close the leak.
func addsPublicKey(f *finding, r *peerv1.FindingReportRecord, found *conclavev1.ReportedFinding) bool {
	return len(f.PublicKeySha256) == 0 && len(found.PublicKeySha256) > 0 && r.Reporter == f.Reporter
}

func see(f *finding, r *peerv1.FindingReportRecord, found *conclavev1.ReportedFinding) {
	if addsPublicKey(f, r, found) {
		f.PublicKeySha256, f.Compared = found.PublicKeySha256, false
	}
	f.Accounts = withAccounts(f.Accounts, found.Accounts)
	f.Place, f.Class, f.Settings, f.ScanId, f.LastSeen, f.Removed = found.Place, found.Class, r.Report.Settings, r.Report.ScanId, r.Time, 0
}

// update returns a step that edits a finding, unless it was removed meanwhile.
func update(id string, edit func(*finding)) step {
	return func(c *change) error {
		f, err := load(c.tx, id)
		if f == nil {
			return err
		}
		removed := f.Removed != 0
		edit(f)
		return c.saveMoved(f, removed != (f.Removed != 0))
	}
}

func finishFiling(tx *state.Tx, path string, r *peerv1.FindingReportRecord, dropped uint32) error {
	tx.Delete(path)
	source, err := loadSource(tx, r.Source)
	if err != nil || source.Source == nil || source.Id != r.SourceId {
		return err
	}
	noteCoverage(source, r)
	source.Source.LastReport = &conclavev1.FindingSourceReport{
		Time: timestamppb.New(time.Unix(r.Time, 0)), By: r.By, Complete: r.Report.Complete, Dropped: dropped,
	}
	return state.Write(tx, sourcesPrefix+r.Source, source, 0)
}
