package findings

import (
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Coverage is how well a source is scanned.
type Coverage struct {
	Source string
	// Repository says that it has reported a scan of a Git repository.
	Repository bool
	// Complete is the time of its last complete scan, and CI that of its last scan by a service.
	Complete, CI time.Time
	// Open counts the findings whose leak is open and not accepted, including those that had no
	// room. SelfAccepted counts those whose acceptance their own reporter approved.
	Open, SelfAccepted int
}

// CoverageOf describes the sources of a namespace. Whether a leak is open depends on its
// matches, so only a caller with HasSudo may learn the result.
func CoverageOf(v *state.View, now time.Time) (all []*Coverage, err error) {
	stated, err := loadClosures(v)
	if err != nil {
		return nil, err
	}
	sources, err := allSources(v)
	byID := map[string]*Coverage{}
	for _, r := range sources {
		byID[r.Id] = &Coverage{
			Source: r.Source.Name, Repository: r.Repository, Open: int(r.Source.LastReport.GetDropped()),
			Complete: engine.UnixTime(r.LastComplete), CI: engine.UnixTime(r.LastCi),
		}
		all = append(all, byID[r.Id])
	}
	for id, source := range ids(v, "") {
		f, err := load(v.Begin(false), id)
		switch c := byID[source]; {
		case err != nil:
			return nil, err
		case c == nil || f.leak(stated) == leakClosed:
		case !f.accepted(now) || f.state(now) == stateLive:
			c.Open++
		case f.Approver == f.Reporter:
			c.SelfAccepted++
		}
	}
	return all, err
}

// noteCoverage updates a source with a report.
func noteCoverage(source *peerv1.FindingSourceRecord, r *peerv1.FindingReportRecord) {
	kind := r.Report.Kind
	source.Repository = source.Repository || kind == "git" || kind == "staged"
	if r.Report.Complete {
		source.LastComplete = r.Time
	}
	if r.ByService && (kind == "git" || kind == "files" || kind == "import") {
		source.LastCi = r.Time
	}
}
