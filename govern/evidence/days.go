package evidence

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/framework"
)

const (
	// daysPrefix has the results of all frameworks, by the date in UTC.
	daysPrefix = "core/evidence/days/"
	day        = 24 * time.Hour
)

func dateOf(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// dates yields the days of a period.
func dates(since, until time.Time) iter.Seq[string] {
	return func(yield func(string) bool) {
		for t := since.Truncate(day); !t.After(until) && yield(dateOf(t)); {
			t = t.Add(day)
		}
	}
}

// loadDay returns an empty record for a day without one.
func loadDay(tx *state.Tx, date string) (*peerv1.EvidenceDayRecord, error) {
	return state.Read(tx, daysPrefix+date, new(peerv1.EvidenceDayRecord))
}

// resultsOn returns what was recorded for a framework on a day. What was met under thresholds that
// a user has changed since then is no evidence.
func resultsOn(r *peerv1.EvidenceDayRecord, name string, f *framework.Framework) []*conclavev1.EvidenceResult {
	recorded := r.Frameworks[name]
	if !framework.IsBuiltIn(name) && !proto.Equal(recorded.GetThresholds(), f.Thresholds) {
		for _, it := range recorded.GetItems() {
			it.Result = evidencepack.Worse(it.Result, evidencepack.NoEvidence)
		}
	}
	return recorded.GetItems()
}

func resultOf(all []*conclavev1.EvidenceResult, item string) *conclavev1.EvidenceResult {
	if i := slices.IndexFunc(all, func(r *conclavev1.EvidenceResult) bool { return r.Item == item }); i >= 0 {
		return all[i]
	}
	return nil
}

// addDays gives each item of a pack its daily results. The last day has the worse of its record and
// the pack's own result.
func addDays(root *state.View, p *evidencepack.Pack, f *framework.Framework) error {
	p.Earlier = map[string]string{}
	for date := range dates(p.Since, p.Created) {
		r, err := loadDay(root.Begin(false), date)
		if err != nil {
			return err
		}
		if r.Checkpoint != "" {
			p.Earlier[date] = r.Checkpoint
		}
		results := resultsOn(r, p.Framework, f)
		for _, it := range p.Items {
			recorded := resultOf(results, it.Name)
			d := evidencepack.Day{Date: date, Result: cmp.Or(recorded.GetResult(), evidencepack.NoEvidence), Violations: recorded.GetViolations()}
			if date == dateOf(p.Created) {
				d.Result, d.Violations = evidencepack.Worse(recorded.GetResult(), it.Result), max(d.Violations, it.Unmet())
			}
			it.Days = append(it.Days, d)
		}
	}
	return nil
}

func readDays(_ context.Context, call *engine.Call, in *conclavev1.EvidenceDaysRequest) (*conclavev1.EvidenceDays, error) {
	tx, since := state.Whole(call.Tx).View.Begin(false), cmp.Or(in.Since, timestamppb.New(call.Now.Add(-30*day)))
	f, err := framework.Load(tx, in.Framework)
	if err := cmp.Or(err, checkSince(since, call.Now)); err != nil {
		return nil, err
	}
	out := new(conclavev1.EvidenceDays)
	for date := range dates(since.AsTime(), call.Now) {
		r, err := loadDay(tx, date)
		if err != nil {
			return nil, err
		}
		if results := resultsOn(r, in.Framework, f); len(results) > 0 {
			out.Days = append(out.Days, &conclavev1.EvidenceDay{Date: date, Items: results})
		}
	}
	return out, nil
}

// dueFrameworks returns all frameworks if today needs an evaluation. One that missed a node is
// repeated, so that a restart at midnight does not cost a day.
func dueFrameworks(root *state.View, now time.Time) (map[string]*framework.Framework, error) {
	today, err := loadDay(root.Begin(false), dateOf(now))
	if err != nil || today.Time != 0 && (!today.Interrupted || now.Sub(time.Unix(today.Time, 0)) < retryPause) {
		return nil, err
	}
	all := map[string]*framework.Framework{}
	for _, name := range framework.Names(root) {
		if all[name], err = framework.Load(root.Begin(false), name); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (s *Store) recordDay(ctx context.Context, frameworks map[string]*framework.Framework) error {
	run, done, err := s.begin(ctx, clusterItself(), s.Host.Node().Now().Add(-day))
	if err != nil {
		return err
	}
	defer done()
	r := &peerv1.EvidenceDayRecord{Time: run.Now.Unix(), Checkpoint: run.Checkpoint.Text(), Frameworks: map[string]*peerv1.EvidenceDayRecord_Results{}}
	for name, f := range frameworks {
		r.Frameworks[name] = &peerv1.EvidenceDayRecord_Results{Thresholds: f.Thresholds, Items: resultsOf(run.Evaluate(ctx, f))}
	}
	if r.Interrupted = run.Interrupted(); ctx.Err() != nil {
		return ctx.Err()
	}
	date := dateOf(run.Now)
	_, err = domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		earlier, err := loadDay(tx, date)
		if err != nil {
			return err
		}
		keepViolations(r, earlier)
		return state.Write(tx, daysPrefix+date, r, run.Now.Add(journal.Retention+day).Unix())
	})
	if err != nil {
		return err
	}
	return s.Host.Note("jobs/evidence", audit.Field{Name: "date", Value: date})
}

// keepViolations lets a repeated evaluation fill gaps, but not improve what the day has shown.
func keepViolations(r, earlier *peerv1.EvidenceDayRecord) {
	for name, results := range r.Frameworks {
		for _, it := range results.Items {
			if before := resultOf(earlier.Frameworks[name].GetItems(), it.Item); before != nil && before.Result != evidencepack.NoEvidence {
				it.Result, it.Violations = evidencepack.Worse(it.Result, before.Result), max(it.Violations, before.Violations)
			}
		}
	}
}
