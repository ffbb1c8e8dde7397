package rights

import (
	"context"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) permissionsRoute() engine.Route {
	r := engine.Handle(engine.Read, "internal/ui/permissions", "check which requests the caller's policies allow", s.permissions)
	r.Open = true
	return r
}

// permissions lets a user interface avoid requests that would be denied. Unlike capabilities-self,
// it is a read, and knows which routes require sudo, the root namespace, a certain approver or no
// policy at all.
func (s *Store) permissions(ctx context.Context, call *engine.Call, in *conclavev1.PermissionsRequest) (*conclavev1.PermissionsResponse, error) {
	id, from := access.CallerOf(ctx), access.CalledBy(ctx).From
	if id == nil {
		return nil, access.ErrAnonymous
	}
	if len(in.Checks) > maxPaths {
		return nil, fault.New(fault.Invalid, "specify at most %d checks", maxPaths)
	}
	out := &conclavev1.PermissionsResponse{Caller: id.Name}
	if id.HasOnlyTeamRoles(state.Whole(call.Tx).View) {
		out.OnlyTeamRoles = new(true)
	}
	for _, check := range in.Checks {
		denial, needsApproval, err := s.denial(ctx, id, from, call, check, out.GetOnlyTeamRoles())
		if err != nil {
			return nil, err
		}
		out.Denials = append(out.Denials, denial)
		out.NeedsApproval = append(out.NeedsApproval, needsApproval)
	}
	return out, nil
}

// briefly has only the missing team role if there is one, because a control has little room.
func (s *Store) briefly(id *access.Caller, v *state.View, q policy.Question, details string) string {
	return strings.TrimSuffix(s.access.Denial(v, id, q, id.ACL.Decide(&q).Reason, details), "; "+details)
}

func (s *Store) denial(ctx context.Context, id *access.Caller, from string, call *engine.Call, check string, isMember bool) (why string, needsApproval bool, _ error) {
	word, path, _ := strings.Cut(check, " ")
	capability, v := policy.ParseCapability(word), state.Whole(call.Tx).View
	if !slices.Contains(ofRequests[:], capability) {
		return "", false, fault.New(fault.Invalid, `a check must be a capability and a path, such as "read sys/members"`)
	}
	if err := engine.CheckPath(path); err != nil {
		return fault.From(err).Msg, false, nil
	}
	needed := word
	t, served := s.mounts.Resolve(v, access.VerbOf(capability), path, func(*engine.Route) bool { return true })
	switch {
	case !served && strings.HasPrefix(path, "sys/"):
		return "this namespace has no such endpoint", false, nil
	case !served:
	case t.IsOpenTo(id, from, path, call.Now) && t.Mount.BuiltIn: // whether another mount exists is not for everybody to know
		return handlerDenial(ctx, call, t), false, nil
	case t.Route.Sudo:
		needed += " and sudo"
	}
	deciding, err := s.mounts.Question(id.ACL, s.request(id, from+path, call).resolve(capability), nil)
	if err != nil {
		return "", false, err
	}
	q := policy.Question{Path: from + path, Capability: capability, Now: call.Now}
	d := id.ACL.Decide(&deciding.Question)
	lacksRole := isMember && from == "" && (d.Reason == policy.NoRule || d.Reason == policy.NotGranted)
	switch {
	case d.Allowed && !id.IsDisabled():
	case lacksRole && s.access.MissingRole != nil:
		return s.access.MemberDenial(v, id, q), false, nil
	case id.May(policy.Read, "sys/policies/why-self", call.Now):
		// Explain would search all of the caller's rules, for each entry of a menu.
		return s.briefly(id, v, q, id.ACL.Reason(&deciding.Question)), d.Reason == policy.ApprovalRequired, nil
	default:
		return fmt.Sprintf("no policy allows %s on %q", needed, path), false, nil
	}
	if served {
		if why := handlerDenial(ctx, call, t); why != "" {
			return why, false, nil
		}
	}
	if len(guard.Requirements(v, t.AppendSubjects(nil, v))) > 0 {
		if capability != policy.Read {
			return "the request needs approval", true, nil
		}
		return "the secret can be read only after approval", true, nil
	}
	return "", false, nil
}

// handlerDenial returns why the route's own check would reject the caller, or "".
func handlerDenial(ctx context.Context, call *engine.Call, t mount.Target) string {
	if t.Route.CheckApprover == nil {
		return ""
	}
	trial := t.Mount.Call(state.Whole(call.Tx).View.Begin(false), call.Now)
	trial.Path, trial.Route = t.Rest, t.Route
	// Other errors are not about the caller, and the request itself reports them.
	if err := t.Route.CheckApprover(ctx, trial); fault.Is(err, fault.Denied) || fault.Is(err, fault.Precondition) {
		return strings.TrimPrefix(fault.From(err).Msg, "permission denied: ")
	}
	return ""
}
