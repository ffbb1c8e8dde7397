package variables

import (
	"context"
	"maps"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) readHistory(_ context.Context, call *engine.Call, in *conclavev1.VariableHistoryRequest) (*conclavev1.VariableHistory, error) {
	r := s.begin(call)
	history, err := r.history(in)
	if err != nil || !in.Describe {
		return history, err
	}
	c, err := r.find(call.Param("environment"))
	if err != nil {
		return nil, err
	}
	return history, r.addHistoryViews(c, history.Versions, in.Variable)
}

func (r *request) history(in *conclavev1.VariableHistoryRequest) (*conclavev1.VariableHistory, error) {
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return nil, err
	}
	if err := r.imply(impact.Reveal, c, engine.Read, "metadata", new(conclavev1.ReadMetadataRequest)); err != nil {
		return nil, err
	}
	return r.changesOf(c, in.Variable)
}

// changesOf requires access to the values: whether a write changed one would confirm a guess.
func (r *request) changesOf(c config, name string) (*conclavev1.VariableHistory, error) {
	if r.versionOf(c) == 0 {
		return new(conclavev1.VariableHistory), nil
	}
	if err := r.imply(impact.Reveal, c, engine.Read, "data", &conclavev1.GetRequest{Version: r.versionOf(c)}); err != nil {
		return nil, err
	}
	return c.mount.Engine.Credentials.Values.VariableHistory(r.callTo(c.mount, c.name()), name)
}

// restore returns the variables with the earlier value of one.
func (r *request) restore(c config, before set, name string, version uint32) (after set, err error) {
	if version, err = r.versionToRestore(c, name, version); err != nil {
		return nil, err
	}
	earlier, err := r.read(c, version)
	if err != nil {
		return nil, err
	}
	if !earlier[name].isSet() {
		return nil, fault.New(fault.NotFound, "version %d of %s has no variable %.80q; see '%s'", version, c, name, c.scope().Command("env history"))
	}
	after = maps.Clone(before)
	after[name], r.restored = earlier[name], &version
	return after, nil
}

// versionToRestore returns a readable version with the value that a variable had in a version, or
// before its last change for 0. It never substitutes an older value for an unreadable one.
func (r *request) versionToRestore(c config, name string, version uint32) (uint32, error) {
	history, err := r.changesOf(c, name)
	if err != nil {
		return 0, err
	}
	if version != 0 {
		if i := slices.IndexFunc(history.Versions, func(v *conclavev1.VariableChanges) bool { return v.Version == version }); i >= 0 {
			version = max(version, history.Versions[i].GetValueVersion())
		}
		return version, nil
	}
	for i, v := range history.Versions {
		switch {
		case i == 0 || slices.Contains(v.Removed, name):
		case v.ValueVersion == nil:
			return 0, fault.New(fault.NotFound, "the previous value of %s, from version %d, is deleted or no longer retained; choose a version from '%s'", name, v.Version, c.scope().Command("env history %s", name))
		default:
			return *v.ValueVersion, nil
		}
	}
	return 0, fault.New(fault.NotFound, "%s has no earlier value of %.80q; see '%s'", c, name, c.scope().Command("env history"))
}
