package mount

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxAllowed limits the allowed values of one label.
const maxAllowed = 200

func (s *Router) labelRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Read, "labels/{mount...}", "read the label settings of a mount", readLabels),
		engine.Handle(engine.Write, "labels/{mount...}", "update the inherited, required and allowed labels of a mount", s.writeLabels).
			AffectingPath(engine.Subject{Action: impact.Relabel, Tree: true}),
	}
}

// labelsOf adds the required labels, which are stored where earlier releases read them.
func labelsOf(m *conclavev1.Mount) *conclavev1.MountLabels {
	l := new(conclavev1.MountLabels)
	proto.Merge(l, m.Labels)
	l.Required = m.RequiredMetadata
	return l
}

func readLabels(_ context.Context, call *engine.Call, _ *conclavev1.ReadMountRequest) (*conclavev1.MountLabels, error) {
	_, e, err := mountAt(state.Whole(call.Tx), call.Path)
	if err != nil {
		return nil, err
	}
	return labelsOf(e.Mount), nil
}

func (s *Router) writeLabels(_ context.Context, call *engine.Call, in *conclavev1.MountLabels) (*conclavev1.EnableMountResponse, error) {
	tx := state.Whole(call.Tx)
	table, e, err := mountAt(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if err := s.label(e.Mount, in); err != nil {
		return nil, err
	}
	return new(conclavev1.EnableMountResponse), state.Write(tx, TablePath, table, 0)
}

// label changes the label settings of a mount.
func (s *Router) label(m *conclavev1.Mount, change *conclavev1.MountLabels) error {
	l := labelsOf(m)
	engine.Update(l, change)
	if err := checkRequired(l.Required); err != nil {
		return err
	}
	restricts := len(change.Required) > 0
	inherited := []string{l.Owner, l.Environment, l.Sensitivity}
	for i, allowed := range [][]string{l.AllowedOwners, l.AllowedEnvironments, l.AllowedSensitivities} {
		if err := checkValues(engine.LabelNames[i+1], inherited[i], allowed); err != nil {
			return err
		}
		restricts = restricts || len(allowed) > 0
	}
	if e := s.Engines[m.Type]; restricts && (e == nil || e.Credentials == nil || e.Credentials.Labels == nil) {
		return fault.New(fault.Invalid, "the credentials of a %s mount have no labels of their own, so none can be required or restricted; set the labels of the mount instead", m.Type)
	}
	m.RequiredMetadata, l.Required, m.Labels = l.Required, nil, l
	return nil
}

func checkRequired(names []string) error {
	for _, name := range names {
		if !slices.Contains(engine.LabelNames[:], name) {
			return fault.New(fault.Invalid, "required metadata may be class, owner, environment and sensitivity")
		}
	}
	return nil
}

func checkValues(name, inherited string, allowed []string) error {
	if len(allowed) > maxAllowed {
		return fault.New(fault.Invalid, "a label can have at most %d allowed values", maxAllowed)
	}
	for _, value := range append([]string{inherited}, allowed...) {
		if err := engine.CheckLine("the "+name, value, engine.MaxLabel); err != nil {
			return err
		}
	}
	if slices.Contains(allowed, "") {
		return fault.New(fault.Invalid, "an allowed %s cannot be empty", name)
	}
	if inherited != "" && len(allowed) > 0 && !slices.Contains(allowed, inherited) {
		return fault.New(fault.Invalid, "the %s of the mount must be one of its allowed values", name)
	}
	return nil
}
