// Package health serves what only several nodes together know: the alarms of the cluster, and
// whether it is ready for an upgrade.
package health

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/upgrade"
	"github.com/conclave-secrets/conclave/seal"
)

// queryTimeout is how long a node waits for the status of another node.
const queryTimeout = 3 * time.Second

var errOlderNode = fault.New(fault.Precondition, "a node runs an older version that does not support this request; "+
	"use 'conclave operator status' or 'conclave operator upgrade-check' until all nodes are upgraded")

// Reporter reports the health of this node and queries other nodes.
type Reporter struct {
	Host    domain.Host
	Members *member.Store
	// Webhooks receives the events for alarms.
	Webhooks *webhook.Store
	// Self is the Raft server ID of this node.
	Self    string
	Version string
	// Ask sends a message to a member and returns its response.
	Ask func(ctx context.Context, server string, message proto.Message) (proto.Message, error)
}

// Domain returns the routes, the responder for other nodes, and the job that raises events.
func (r *Reporter) Domain() domain.Domain {
	return domain.Domain{
		Answer:  r.respond,
		Records: engine.Declare(engine.RestoreNever, announcedPath),
		Jobs:    []cluster.Job{{Name: "alarm-events", Run: r.announce}},
		Sys: domain.ForOperators(
			engine.Handle(engine.Read, "alarms", "read the alarms of this node and the leader", r.readAlarms),
			engine.Handle(engine.Read, "upgrade-check", "check whether the cluster is ready for an upgrade", r.checkUpgrade).ByLeader(),
		),
	}
}

// Alarms returns the active alarms of a node.
func Alarms(node domain.Node, root *state.View) (all []*conclavev1.Alarm) {
	for _, alarm := range node.ActiveAlarms() {
		all = append(all, &conclavev1.Alarm{Id: alarm.ID, Message: alarm.Message})
	}
	for _, message := range hold.Alarms(root) {
		all = append(all, &conclavev1.Alarm{Id: "hold", Message: message})
	}
	return all
}

func (r *Reporter) respond(ctx context.Context, message proto.Message) proto.Message {
	if _, ok := message.(*peerv1.StatusQuery); !ok {
		return nil
	}
	status, _ := r.query(ctx, r.Self) // a node that was just sealed has an empty status
	return status
}

// query returns the version, format, revision and alarms of a node. The status is never nil.
func (r *Reporter) query(ctx context.Context, server string) (*conclavev1.NodeStatus, error) {
	if server == r.Self {
		v, ok := state.From(r.Host.State())
		if !ok {
			return new(conclavev1.NodeStatus), state.ErrSealed
		}
		return &conclavev1.NodeStatus{Version: r.Version, Format: state.FormatOf(v), Revision: v.Revision().Index, Alarms: Alarms(r.Host.Node(), v)}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	response, err := r.Ask(ctx, server, new(peerv1.StatusQuery))
	status, ok := response.(*conclavev1.NodeStatus)
	switch {
	case fault.Is(err, fault.Invalid), err == nil && !ok:
		err = errOlderNode
	case err == nil && status.Format == 0:
		err = state.ErrSealed
	case err == nil:
		return status, nil
	}
	return new(conclavev1.NodeStatus), err
}

// readAlarms runs on any node, because a sealed leader cannot report that it is sealed.
func (r *Reporter) readAlarms(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AlarmList, error) {
	own := Alarms(r.Host.Node(), state.Whole(call.Tx).View)
	return engine.Ask(ctx, call, "alarms", func(ctx context.Context) (*conclavev1.AlarmList, error) {
		out, leader := &conclavev1.AlarmList{Alarms: own}, r.Host.Node().Leader()
		if leader == "" || leader == r.Self {
			return out, nil
		}
		status, err := r.query(ctx, leader)
		switch {
		case fault.Is(err, fault.Precondition):
			return nil, err
		case fault.Is(err, fault.Sealed):
			out.Alarms = append(out.Alarms, alarmid.SealedLeader(member.NodeID(leader), member.NodeID(r.Self)))
		case err != nil:
			out.Alarms = append(out.Alarms, &conclavev1.Alarm{
				Id: alarmid.LeaderUnreachable, Message: "cannot read the alarms of the leader " + member.NodeID(leader) + ", which is not responding",
			})
		}
		for _, alarm := range status.Alarms {
			if !slices.ContainsFunc(own, func(a *conclavev1.Alarm) bool { return proto.Equal(a, alarm) }) {
				out.Alarms = append(out.Alarms, alarm)
			}
		}
		return out, nil
	})
}

func (r *Reporter) checkUpgrade(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.UpgradeCheck, error) {
	v := state.Whole(call.Tx).View
	stored, _ := v.Open(state.OpenParams)
	params, err := seal.ParseParams(stored)
	if err != nil {
		return nil, err
	}
	members := r.Members.List(v)
	return engine.Ask(ctx, call, "nodes", func(ctx context.Context) (*conclavev1.UpgradeCheck, error) {
		check := &conclavev1.UpgradeCheck{Nodes: make([]*conclavev1.NodeStatus, len(members)), Threshold: uint32(params.Threshold)}
		errs := make([]error, len(members))
		var queries sync.WaitGroup
		for i, m := range members {
			queries.Go(func() {
				check.Nodes[i], errs[i] = r.query(ctx, member.ServerID(m.Id, m.Incarnation))
				proto.Merge(check.Nodes[i], upgrade.Node(m))
			})
		}
		queries.Wait()
		for i, err := range errs {
			switch {
			case fault.Is(err, fault.Precondition):
				return nil, err
			case fault.Is(err, fault.Sealed):
				check.Nodes[i].State = "sealed"
			case err != nil:
				check.Problems = append(check.Problems, fmt.Sprintf("%s is not responding at %s", members[i].Id, members[i].PeerAddress))
			}
		}
		upgrade.Evaluate(check)
		return check, nil
	})
}
