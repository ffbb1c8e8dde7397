package mount

import (
	"context"
	"fmt"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// upgrade changes the type of a mount. Every write to the mount is guarded by the table, so it
// commits before the change or is computed again by the new engine.
func (s *Router) upgrade(ctx context.Context, call *engine.Call, e *peerv1.MountTable_Entry, kind string) error {
	to, tx := s.Engines[kind], state.Whole(call.Tx)
	if to == nil || !to.Reads(e.Mount.Type) {
		return fault.New(fault.Invalid, "only a version 1 kv mount can change its version, and only to 2; enable a new mount and copy the secrets to it")
	}
	change := policy.Relayout{Mount: e.Mount.Path, Kinds: pathKinds(to), Stores: func(prefix string) bool {
		for range tx.View.Scan(e.Id+"/"+prefix, "") {
			return true
		}
		return false
	}}
	if err := s.checkPolicies(access.CallerOf(ctx), call, change); err != nil {
		return err
	}
	e.Mount.Type = kind
	inside := &engine.Call{Now: call.Now, Tx: tx.Below(e.Id + "/")}
	to.Upgrade.Note(inside)
	call.Warnings = append(call.Warnings, inside.Warnings...)
	return nil
}

// pathKinds returns the segments that precede the name of a secret, such as "data". It omits those
// that obey the rules for another one.
func pathKinds(e *engine.Engine) (kinds []string) {
	for _, r := range e.Routes {
		kind, named := strings.CutSuffix(r.Pattern, "/*")
		if named && r.Impact.StandsFor == "" && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// checkPolicies rejects a change that would void a rule in the mount's namespace or one above it.
func (s *Router) checkPolicies(caller *access.Caller, call *engine.Call, change policy.Relayout) error {
	v := state.Whole(call.Tx).View
	namespace, err := v.Path()
	if err != nil {
		return err
	}
	at, err := state.Within(state.Whole(call.Tx).Root(), namespace)
	if err != nil {
		return err
	}
	var problems []string
	for i, home := range at.Views {
		policies, err := s.Policies.All(home)
		if err != nil {
			return err
		}
		seen := change
		seen.Mount = at.From(i) + change.Mount
		for _, p := range policies {
			switch paths := p.Lacks(seen, call.Now); {
			case paths == nil:
			case !v.Encloses(caller.Namespace, home.Namespace()):
				problems = append(problems, "a policy of a parent namespace needs rules, which its operator sees by repeating this request")
			case i < len(at.Names):
				problems = append(problems, fmt.Sprintf("the policy %s of the namespace /%s needs %s", p.Name, strings.Join(at.Names[:i], "/"), some(paths, ", ")))
			default:
				problems = append(problems, fmt.Sprintf("the policy %s needs %s", p.Name, some(paths, ", ")))
			}
		}
	}
	if problems == nil {
		return nil
	}
	return fault.New(fault.Precondition, "the upgrade changes the paths of the secrets, and would void a deny or a control group; "+
		"first repeat those rules for the new paths: %s", some(slices.Compact(problems), "; "))
}

// some joins the beginning of a list for a message.
func some(all []string, separator string) string {
	const shown = 12
	if len(all) > shown {
		return fmt.Sprintf("%s%sand %d more", strings.Join(all[:shown], separator), separator, len(all)-shown)
	}
	return strings.Join(all, separator)
}
