package member

import (
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// addSites adds what the leader has measured to a list of members.
func (s *Store) addSites(v *state.View, out *conclavev1.ListMembersResponse) {
	preferred, _ := v.Open(state.OpenPreferred)
	out.PreferredDatacenter = string(preferred)
	nodes := s.host.Node().Placement()
	for _, m := range out.Members {
		for _, n := range nodes {
			if n.ID == ServerID(m.Id, m.Incarnation) {
				m.RoundTripMs = milliseconds(n.RoundTrip)
			}
		}
	}
	for _, site := range placement.Sites(nodes) {
		out.Sites = append(out.Sites, &conclavev1.Site{
			Datacenter: site.Datacenter, Zone: site.Zone, Leader: site.Leads,
			Nodes: uint32(site.Nodes), Voters: uint32(site.Voters), Reachable: uint32(site.Answering),
			WriteMs: milliseconds(site.Write), MayBeLost: site.Spare >= 0, SpareVoters: uint32(max(site.Spare, 0)),
		})
	}
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func readPreference(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LeaderPreference, error) {
	preferred, _ := state.Whole(call.Tx).Open(state.OpenPreferred)
	return &conclavev1.LeaderPreference{Datacenter: string(preferred)}, nil
}

func (s *Store) setPreference(_ context.Context, call *engine.Call, in *conclavev1.LeaderPreference) (*conclavev1.LeaderPreference, error) {
	var known []string
	for _, m := range Roster(s.host.State()) {
		if !m.Replica && m.Datacenter != "" {
			known = append(known, m.Datacenter)
		}
	}
	slices.Sort(known)
	switch {
	case known == nil:
		return nil, fault.New(fault.Precondition, "no node has a datacenter; set 'datacenter' in the config of each node and restart it")
	case !slices.Contains(known, in.Datacenter):
		return nil, fault.New(fault.Invalid, "specify a datacenter that has a voter: %s", strings.Join(slices.Compact(known), ", "))
	}
	state.Whole(call.Tx).PutOpen(state.OpenPreferred, []byte(in.Datacenter))
	return in, nil
}

func clearPreference(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	state.Whole(call.Tx).PutOpen(state.OpenPreferred, nil)
	return new(conclavev1.Nothing), nil
}
