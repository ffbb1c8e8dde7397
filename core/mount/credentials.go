package mount

import (
	"cmp"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// LabelsOf returns the labels of a name in a mount, including the inherited ones. It suits the
// request path. A name that has no credential yet has the labels of the mount.
func LabelsOf(v *state.View, m *Mount, name string) (own engine.Labels, err error) {
	if c := m.Engine.Credentials; c != nil && c.Labels != nil {
		own, err = c.Labels(v.Begin(false).Below(m.Prefix), name)
	}
	return own.Or(m.Options.Inherited()), err
}

// KindOf returns the kind of the credential with a name in a mount, or of those that the name
// issues under a lease. It is empty if there is none.
func KindOf(v *state.View, m *Mount, name string) (string, error) {
	c := m.Engine.Credentials
	if c == nil {
		return "", nil
	}
	for _, describe := range []func(*engine.Call) (*engine.Entry, error){c.Get, c.Leased} {
		if describe == nil {
			continue
		}
		call := m.Call(v.Begin(false), time.Time{})
		call.Path = name
		if e, err := describe(call); e != nil || err != nil {
			return cmp.Or(e, new(engine.Entry)).Kind, err
		}
	}
	return "", nil
}
