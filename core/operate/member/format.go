package member

import (
	"context"
	"slices"
	"strconv"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// NewestFormat is the newest storage format that this version supports. A cluster has the newest
// format that all its members and its follower cluster support.
const NewestFormat = upgrade.NewestFormat

// OwnFormat returns NewestFormat. In the simulation, a node can stand in for an earlier version.
func OwnFormat() uint32 { return inject.Size[uint32]("format", NewestFormat) }

// OldestFormat returns upgrade.OldestFormat, which the simulation can lower too.
func OldestFormat() uint32 { return inject.Size[uint32]("oldest format", upgrade.OldestFormat) }

// CheckFormat refuses a node that would misread what is stored here.
func (s *Store) CheckFormat(v *state.View, node string, knows uint32) error {
	if format := state.FormatOf(v); knows < format {
		return fault.New(fault.Precondition, "the version of Conclave on %s does not support this cluster's storage format %d: "+
			"install version %s or later on that node and restart it", node, format, s.cfg.Version)
	}
	return nil
}

// formatPause is how often the leader of a cluster with an earlier format asks whether all members
// know a later one.
const formatPause = time.Second

// raiseFormat is the leader's job that raises the format of the cluster to what all members and the
// follower cluster support. First each member makes sure that no earlier version starts on its data
// any more. A member that does not respond may have gone back to such a version, so the job waits
// for it.
func (s *Store) raiseFormat(ctx context.Context, _ uint64) error {
	var loggedReason string
	for sleep.About(ctx, formatPause) {
		newest := s.host.State()
		stored, _ := newest.Get(fsm.Open(state.OpenFormat))
		current := state.FormatIn(stored.Value)
		if current >= OwnFormat() {
			return nil
		}
		ofMembers, err := s.askFormat(ctx, newest, 0)
		if err != nil || ofMembers <= current {
			continue
		}
		ofFollower, reason := s.cfg.FollowerVote()
		if ofFollower <= current {
			if reason != loggedReason {
				s.host.Logger().Warn("the storage format waits for the follower cluster", "reason", reason)
				loggedReason = reason
			}
			continue
		}
		next := min(ofMembers, ofFollower)
		if _, err := s.askFormat(ctx, newest, next); err != nil {
			continue
		}
		if domain.SwapOpen(ctx, s.host, state.OpenFormat, stored.Revision, state.EncodeFormat(next)) == nil { // see RestartFormatVote
			if err := s.NoteFormat(next); err != nil {
				return err
			}
		}
	}
	return nil
}

// NoteFormat records that this leader has raised the cluster's storage format.
func (s *Store) NoteFormat(format uint32) error {
	s.host.Logger().Info("the storage format has risen", "format", format)
	return s.host.Note("format", audit.Field{Name: "format", Value: strconv.Itoa(int(format))})
}

// RestartFormatVote belongs in each transaction that adds a member or a follower cluster. It
// changes the revision of the format, so that a vote which has not asked the newcomer fails.
func RestartFormatVote(tx *state.Tx) {
	format, _ := tx.Open(state.OpenFormat)
	tx.PutOpen(state.OpenFormat, state.EncodeFormat(state.FormatIn(format)))
}

// askFormat returns the newest format that all members know. The one to adopt, unless it is 0, has
// been adopted by all when there is no error.
func (s *Store) askFormat(ctx context.Context, newest *fsm.State, adopt uint32) (uint32, error) {
	in, known := &peerv1.FormatRequest{Adopt: adopt}, OwnFormat()
	for server := range All(newest) {
		ask := s.Format
		if server != ServerID(s.cfg.ID, s.cfg.Incarnation) {
			ask = s.cfg.Peers.Format
		}
		soon, cancel := context.WithTimeout(ctx, silent)
		out, err := ask(soon, server, in)
		cancel()
		if err != nil {
			return 0, err
		}
		known = min(known, out.Newest)
	}
	return known, nil
}

// Format answers the leader, which asks what format this node knows.
func (s *Store) Format(_ context.Context, leader string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	out := &peerv1.FormatResponse{Newest: OwnFormat()}
	switch {
	case in.Adopt == 0:
		return out, nil
	case in.Adopt > out.Newest:
		return nil, fault.New(fault.Precondition, "this version supports formats up to %d", out.Newest)
	case leader != s.host.Node().Leader():
		return nil, domain.ErrMoved
	}
	defer inject.During("format rise")()
	return out, s.cfg.AdoptFormat(in.Adopt)
}

func isOutdated(host domain.Host, server string) bool {
	return slices.ContainsFunc(host.Node().Servers(), func(s cluster.Server) bool { return s.ID == server && s.Outdated })
}
