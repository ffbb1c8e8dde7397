package readers

import (
	"maps"
	"math"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// ServersPrefix and OWNER/NAME/ENVIRONMENT/SERIAL form the path of an adopted server's record.
const ServersPrefix = "core/app-servers/"

// TurnsVersion is the Version in the index of an app that has turns.
const TurnsVersion = 1

// HasTurns reports whether changes reach an app's programs in turns.
func HasTurns(v *state.View, app string) bool {
	x := v.Index(teams.AppsPrefix + app)
	return x != nil && x.Version == TurnsVersion
}

// Notice returns what a subscription tells an instance of the caller, or nil if it takes no part in
// rollouts. Secrets has the API path of each subscribed secret, by the path of its record.
func (s *Store) Notice(v *state.View, who *access.Caller, instanceID string, secrets map[string]string) (*conclavev1.RolloutNotice, error) {
	if instanceID == "" {
		return nil, nil
	}
	caller := &peerv1.Reader{Kind: s.kindOf(v, who), Id: who.ID, Instance: instanceID}
	app := AppOf(v, who, caller.Kind)
	if app == "" {
		return nil, nil
	}
	caller.Who = describe(v, who, netip.Addr{})
	in, err := loadTurn(v, keyOf(caller))
	if err != nil {
		return nil, err
	}
	r, err := s.sharedRollout(v, app)
	if err != nil {
		return nil, err
	}
	if err := s.prepareForStart(v, app, &r, in.Program == nil); err != nil {
		return nil, err
	}
	own := GroupOf(in.Program, instanceID)
	n := &conclavev1.RolloutNotice{
		Turns: true, SkipsTurns: !HasTurns(v, app), Retry: r.Retry, Round: r.Round, ChecksFirst: r.ChecksFirst(),
		HasGroups: true, SamePorts: true, Listens: r.Group(own).Listens,
	}
	if g := in.Grant; g != nil {
		n.Granted, n.Begun, n.Urgent = in.Program.GetAttempt(), in.Program.GetState() == turn.Updating, g.Urgent
	}
	var stable []*conclavev1.ProgramChange
	for _, secret := range slices.Sorted(maps.Keys(secrets)) {
		t := r.Terms(secret)
		if t.Stable == 0 && t.Stopped == 0 {
			continue
		}
		if x := v.Index(secret); n.SkipsTurns && x != nil { // the job may not have seen the newest version
			t = turn.Terms{Stable: x.Version, Cleared: math.MaxUint32}
		}
		n.Holds = append(n.Holds, &conclavev1.RolloutNotice_Hold{Path: secrets[secret], Stable: t.Stable, Cleared: t.Cleared, Stopped: t.Stopped, StoppedBy: t.StoppedBy})
		stable = append(stable, &conclavev1.ProgramChange{Path: secrets[secret], Version: t.Stable})
	}
	for _, g := range r.Groups {
		x := &conclavev1.RolloutNotice_Group{Name: g.Name, StartupSeconds: g.StartupSeconds, Listens: g.Listens}
		if g.Workload {
			x.Released = stable
		}
		if g.Name == own || own == "" && !g.Workload {
			n.Groups = append(n.Groups, x)
		}
	}
	return n, nil
}

// The fields of an InstanceRecord that a notice needs.
const programField, grantField = 4, 7

// loadTurn decodes only the report and the grant of an instance, because each of its reports makes
// its subscription look at them. The grant's time is not corrected as in loadInstance.
func loadTurn(v *state.View, key string) (*peerv1.InstanceRecord, error) {
	in := new(peerv1.InstanceRecord)
	r, _, err := v.Get(InstancesPrefix + key)
	if r == nil {
		return in, err
	}
	for rest := r.Value; len(rest) > 0 && err == nil; {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return nil, protowire.ParseError(size)
		}
		if number == programField || number == grantField {
			err = proto.UnmarshalOptions{Merge: true}.Unmarshal(rest[:size], in)
		}
		rest = rest[size:]
	}
	return in, err
}

// rolloutStamp identifies the result of Rollout.
type rolloutStamp struct {
	epoch, revision uint64
	older           int64
}

// sharedRollout is Rollout, decoded once for all subscriptions of an app. The caller may change the
// holds, and append stops.
func (s *Store) sharedRollout(v *state.View, app string) (r turn.Record, err error) {
	tx, path := v.Begin(false), RolloutsPrefix+app
	stamp := rolloutStamp{v.Revision().Epoch, v.RevisionOf(path), tx.Older(path)}
	r, isCached := s.rollouts.Get(v.Key(path), stamp)
	if !isCached {
		if r, err = Rollout(tx, app); err != nil {
			return r, err
		}
		s.rollouts.Put(v.Key(path), stamp, r)
	}
	r.Holds, r.Stops = slices.Clone(r.Holds), slices.Clip(r.Stops)
	return r, nil
}

// prepareForStart adds to the record of an app what the leader's job does not, or not in time, if
// none of its groups runs. A script that stops the servers must get the stored version for its
// migration, and no job must get a shared set that another app has stopped.
func (s *Store) prepareForStart(v *state.View, app string, r *turn.Record, isStarting bool) (err error) {
	isRunning := slices.ContainsFunc(r.Holds, func(h turn.Hold) bool { return h.Guarded })
	if isRunning && isStarting {
		// A dependency on the instances would wake the stream at each report.
		isRunning, err = s.hasGroupMember(v.Untracked(), app)
	}
	if isRunning || err != nil {
		return err
	}
	for i := range r.Holds {
		r.Holds[i].Guarded = false
	}
	neighbors, err := NeighborRollouts(v, app, func(x *engine.Index) bool { return x.Version > 0 })
	for _, other := range neighbors {
		r.InheritStops(other)
	}
	return err
}

// hasGroupMember reports whether a program of an app takes turns, and has not signed off.
func (s *Store) hasGroupMember(v *state.View, app string) (bool, error) {
	for path, x := range v.Scan(InstancesPrefix, "") {
		if x.Owner != app {
			continue
		}
		p, err := s.programs.load(v, path)
		if err != nil {
			return false, err
		}
		takesTurns := p.Program.GetTakes() == turn.Restart || p.Program.GetTakes() == turn.Reload
		if takesTurns && !p.HasStopped() {
			return true, nil
		}
	}
	return false, nil
}

// GroupOf returns "" for a program that has not reported. Each workload is a group of its own.
func GroupOf(report *conclavev1.ProgramReport, instanceID string) string {
	if report.GetTakes() == turn.Workload {
		return report.Command + "/" + instanceID
	}
	return report.GetCommand()
}
