package ceremony

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/seal"
)

const shareChecksPath = "core/share-checks"

var shareCheckKinds = engine.DeclareLocal(shareChecksPath)

// ShareDomain has the route for holders, who need no identity: the share proves who they are.
func (s *Store) ShareDomain() domain.Domain {
	verify := engine.Handle(engine.Write, "share/verify", "check whether a key share is still valid", s.verifyShare)
	verify.Anonymous, verify.RootNamespace = true, true
	return domain.Domain{Records: shareCheckKinds, Sys: engine.Administering(impact.Neutral, verify)}
}

func (s *Store) verifyShare(_ context.Context, call *engine.Call, in *conclavev1.VerifyShareRequest) (*conclavev1.VerifyShareResponse, error) {
	tx := state.Whole(call.Tx)
	v, err := s.evaluate(tx, call.Now, in.Share)
	if err != nil {
		return nil, err
	}
	if v.standing != active {
		return nil, v.rejection()
	}
	h, err := s.holders(tx)
	if err != nil {
		return nil, err
	}
	if err := s.show(tx, h, v.number); err != nil {
		return nil, err
	}
	params := h.params
	out := &conclavev1.VerifyShareResponse{Number: uint32(v.number), Shares: uint32(params.Shares), Threshold: uint32(params.Threshold)}
	checks, err := state.Read(tx, shareChecksPath, new(peerv1.ShareChecks))
	if err != nil {
		return nil, err
	}
	if checks.Generation != params.Generation {
		checks = &peerv1.ShareChecks{Generation: params.Generation}
	}
	// A holder who asks again and again changes nothing.
	if last := time.Unix(checks.Checked[out.Number], 0); call.Now.Sub(last) < time.Hour {
		return out, nil
	}
	if checks.Checked == nil {
		checks.Checked = map[uint32]int64{}
	}
	checks.Checked[out.Number] = call.Now.Unix()
	return out, state.Write(tx, shareChecksPath, checks, 0)
}

// ShareChecks tells when shares were last found to count.
func ShareChecks(v *state.View, p seal.Params) (all []*conclavev1.ShareCheck) {
	checks, err := state.Read(v.Begin(false), shareChecksPath, new(peerv1.ShareChecks))
	if err != nil || checks.Generation != p.Generation {
		return nil
	}
	for _, number := range slices.Sorted(maps.Keys(checks.Checked)) {
		all = append(all, &conclavev1.ShareCheck{Share: number, Time: timestamppb.New(time.Unix(checks.Checked[number], 0))})
	}
	return all
}

// verifiedFor is how long a verification of a share shows that it is not lost.
const verifiedFor = 180 * 24 * time.Hour

// SharesVerified reports whether a threshold of the current shares was shown recently.
func SharesVerified(v *state.View, now time.Time) bool {
	stored, _ := v.Open(state.OpenParams)
	params, err := seal.ParseParams(stored)
	checks, failed := state.Read(v.Begin(false), shareChecksPath, new(peerv1.ShareChecks))
	if err != nil || failed != nil || checks.Generation != params.Generation {
		return false
	}
	since, recent := now.Add(-verifiedFor).Unix(), 0
	for _, checked := range checks.Checked {
		if checked > since {
			recent++
		}
	}
	return recent >= params.Threshold || checks.ThresholdShown > since
}

// NoteThreshold buffers that a threshold of the shares of a generation was shown together.
func NoteThreshold(tx *state.Tx, generation uint32, now time.Time) error {
	checks, err := state.Read(tx, shareChecksPath, new(peerv1.ShareChecks))
	if err != nil || checks.Generation > generation {
		return err
	}
	if checks.Generation != generation {
		checks = &peerv1.ShareChecks{Generation: generation}
	}
	checks.ThresholdShown = now.Unix()
	return state.Write(tx, shareChecksPath, checks, 0)
}

// noteShown is NoteThreshold for the holders of a cluster with seals. No other has the alarm.
func (h holders) noteShown(tx *state.Tx, generation uint32, now time.Time) error {
	if _, hasSeals := tx.View.Open(state.OpenSeals); !hasSeals || !h.root {
		return nil
	}
	return NoteThreshold(tx, generation, now)
}
