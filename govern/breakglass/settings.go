package breakglass

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxApprovers = 32
	maxRules     = 8
)

var errNoApprovers = fault.New(fault.Precondition, "no break-glass approvers are configured; set them with 'conclave breakglass setup'")

func (s *Store) readiness(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.BreakGlassReadiness, error) {
	tx := state.Whole(call.Tx)
	table, err := cutoff.Load(tx)
	if err != nil {
		return nil, err
	}
	approvers, err := table.Approvers(s.Tokens, tx.View, call.Now)
	if err != nil {
		return nil, err
	}
	last, err := state.Read(tx, drillPath, new(conclavev1.DrillReport))
	return &conclavev1.BreakGlassReadiness{Settings: table.Settings, Unable: approvers.Unable, People: &approvers.People, LastDrill: last.Time}, err
}

// writeSettings is for the first approvers, and for when too few are left. Otherwise it takes an
// order, or one operator could make themselves a quorum without an alarm.
func (s *Store) writeSettings(_ context.Context, call *engine.Call, in *conclavev1.BreakGlassSettings) (*conclavev1.BreakGlassSettings, error) {
	tx := state.Whole(call.Tx)
	table, err := cutoff.Load(tx)
	if err != nil {
		return nil, err
	}
	approvers, err := table.Approvers(s.Tokens, tx.View, call.Now)
	if err != nil {
		return nil, err
	}
	if !approvers.Stranded() {
		return nil, fault.New(fault.AlreadyExists, "the current approvers must approve new settings: propose an order with the action configure")
	}
	if table.Settings == nil {
		table.Configured = call.Now.Unix()
	} else {
		table.Forced = call.Now.Unix()
	}
	if table.Settings, err = s.checkSettings(tx.View, call.Now, table, in); err != nil {
		return nil, err
	}
	return table.Settings, table.Save(tx)
}

// checkSettings returns settings in which each approver is bound to a certificate.
func (s *Store) checkSettings(root *state.View, now time.Time, table *cutoff.Table, in *conclavev1.BreakGlassSettings) (*conclavev1.BreakGlassSettings, error) {
	n := uint32(len(in.GetApprovers()))
	switch {
	case n == 0 || n > maxApprovers:
		return nil, invalid("specify between 1 and %d approvers", maxApprovers)
	case in.Threshold == 0 || in.Threshold > n:
		return nil, invalid("the threshold must be between 1 and the number of approvers")
	case len(in.Rules) > maxRules:
		return nil, invalid("at most %d rules are allowed", maxRules)
	case in.DrillIntervalSeconds > engine.Century:
		return nil, invalid("the drill interval must be at most 100 years")
	}
	for _, rule := range in.Rules {
		if rule.Threshold <= in.Threshold || rule.Threshold > n {
			return nil, invalid("a rule must require more approvals than the threshold, and no more than the number of approvers")
		}
		if _, err := s.resolve(root, rule.Selector); err != nil {
			return nil, err
		}
	}
	out := proto.CloneOf(in)
	if err := s.bind(root, now, table, out.Approvers); err != nil {
		return nil, err
	}
	next := table.Under(out)
	switch approvers, err := next.Approvers(s.Tokens, root, now); {
	case err != nil:
		return nil, err
	case len(approvers.Unable) > 0:
		return nil, invalid("an order blocks %s, or their entity is disabled or deleted; choose other approvers, or undo the order first", strings.Join(approvers.Unable, ", "))
	case approvers.People < next.Highest():
		return nil, invalid("%d different people must approve, but %s; add approvers, or lower the threshold", next.Highest(), approvers.Missing())
	}
	return out, nil
}

// bind sets the serial number of each approver. Who is one already keeps theirs.
func (s *Store) bind(root *state.View, now time.Time, table *cutoff.Table, approvers []*conclavev1.BreakGlassSettings_Approver) error {
	found := map[string][]string{}
	for record, x := range root.Scan(access.CertificatesPrefix, "") {
		c, err := state.Read(root.Begin(false), record, new(conclavev1.Certificate))
		if err != nil {
			return err
		}
		if c.Role != conclavev1.Role_ROLE_OPERATOR || !access.Lives(x, now) {
			continue
		}
		if who, err := s.Tokens.Caller(root, record); err != nil || !who.May(policy.Update|policy.Sudo, "sys/breakglass/orders/id/approve", now) {
			continue
		}
		for _, a := range approvers {
			if first := access.FirstSerial(record, x); a.Name == c.Name && (a.Serial == "" || a.Serial == c.Serial || a.Serial == first) {
				found[a.Name] = append(found[a.Name], first)
			}
		}
	}
	seen := map[string]bool{}
	for _, a := range approvers {
		if err := engine.CheckName("the name of an approver", a.Name); err != nil {
			return err
		}
		serials := access.Sorted(found[a.Name])
		if i := slices.IndexFunc(serials, table.IsApprover); i >= 0 {
			serials = serials[i : i+1]
		}
		switch {
		case seen[a.Name]:
			return invalid("%s is listed twice", a.Name)
		case len(serials) == 0:
			return invalid("%s has no valid operator certificate with sudo on sys/breakglass/*; see 'conclave operator cert list'", a.Name)
		case len(serials) > 1:
			return invalid("several certificates are named %s; specify %[1]s:SERIAL with one of %[2]s", a.Name, strings.Join(serials, ", "))
		}
		a.Serial, seen[a.Name] = serials[0], true
	}
	return nil
}

// checkApprovers rejects an order after which too few people could approve.
func (f *search) checkApprovers(table *cutoff.Table, root *state.View, now time.Time, actions []string, required uint32) error {
	if table.Settings == nil {
		return errNoApprovers
	}
	var entities []string
	for _, t := range f.targets {
		if t.Shown.Kind == kindEntity {
			entities = append(entities, t.Shown.Id)
		}
	}
	left, err := table.ApproversAfter(f.Tokens, root, now, &peerv1.Cutoff{Scope: f.scope.Scope, Actions: actions}, entities)
	if err != nil || left.People >= required {
		return err
	}
	return fault.New(fault.Precondition, "%d approvers are required, but this order would leave only %d (%s); narrow the order, or choose other approvers with 'conclave breakglass setup'",
		required, left.People, left.Missing())
}
