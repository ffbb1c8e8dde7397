package rotation

import (
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// selectedByPolicy returns the secrets that a policy selects before and after a request. A policy
// without a rotator counts too, because it can take precedence over one that has a rotator.
func selectedByPolicy(call *engine.Call, input proto.Message) (all []engine.Subject, err error) {
	p, err := state.Read(state.Whole(call.Tx), policiesPrefix+call.Path, new(conclavev1.RotationPolicy))
	if err != nil {
		return nil, err
	}
	if p.Name != "" {
		all = append(all, selection(p, impact.Relabel))
	}
	in, writes := input.(*conclavev1.RotationPolicy)
	if !writes {
		return all, nil
	}
	switch engine.Update(p, proto.CloneOf(in)); p.Rotator {
	case "":
		return append(all, selection(p, impact.Relabel)), nil
	case byWebhook:
		return append(all, selection(p, impact.Change|impact.Send)), nil
	}
	all = append(all, selection(p, impact.Change))
	if at, role, issues := strings.Cut(p.GetRole(), "/issue/"); issues {
		all = append(all, engine.Subject{Action: impact.Send, Path: at + "/roles/" + role})
	}
	return all, nil
}

func selection(p *conclavev1.RotationPolicy, action impact.Action) engine.Subject {
	path := strings.TrimPrefix(p.Path, "/")
	directory := strings.TrimSuffix(strings.TrimSuffix(path, "*"), "/")
	return engine.Subject{Action: action, Path: directory, Tree: directory != path || path == "", Only: newRule(p).wants}
}

func rotated(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	if input.(*conclavev1.RotateRequest).DryRun {
		return nil, nil
	}
	return []engine.Subject{{Action: impact.Change, Path: call.Path}}, nil
}
