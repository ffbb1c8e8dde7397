package variables

import (
	"path"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// A schedule moves a credential to a secret beside the config, whose earlier versions keep it.

// ReadersInConfig returns the readers of the config beside a secret, in the versions that have the
// credential of one of some fields. Possible readers of versions that were replaced before since
// are omitted. It authorizes nothing.
//
// Only the highest version of a reader is recorded. Their first read shows which other versions
// they may have read while those were current, but nothing shows a read of a replaced version.
func (q *Query) ReadersInConfig(m *mount.Mount, name string, fields []engine.Field, since time.Time) (a Audience, err error) {
	config := reference.Place{Mount: q.Mounts.PathOf(q.Tx.View, m.Prefix), Path: path.Join(path.Dir(name), reference.Config)}
	if m.Engine.Type != "kv" || config.Path == name || q.Tx.View.Index(m.Prefix+config.Path) == nil {
		return a, nil
	}
	history, err := q.Readers.History(q.Tx.View, m.Prefix+config.Path)
	if err != nil {
		return a, err
	}
	periods, isComplete, err := q.versionsWith(m, config, fields)
	if err != nil {
		return a, err
	}
	for _, r := range history.Readers {
		mayHaveRead := func(p period) bool {
			read, _ := readers.History{Readers: []readers.Reader{r}}.WasRead(p.version, p.written, p.replaced)
			return read && !p.replaced.Before(since)
		}
		switch {
		case slices.ContainsFunc(periods, func(p period) bool { return p.version == r.Version }):
			a.Certain = append(a.Certain, r)
		case slices.ContainsFunc(periods, mayHaveRead):
			a.Possible = append(a.Possible, r)
		}
	}
	if len(periods) > 0 || !isComplete {
		a.Gaps = []string{"Earlier versions of " + config.String() + " can have the value. Only the audit log shows everyone who has read one of them and also a later one."}
	}
	return a, nil
}

// period is the time in which a version was the newest.
type period struct {
	version           uint32
	written, replaced time.Time
}

// versionsWith returns the versions of a secret that have the credential of one of some fields.
// IsComplete is false if a version is destroyed, damaged or no longer retained.
func (q *Query) versionsWith(m *mount.Mount, p reference.Place, fields []engine.Field) (found []period, isComplete bool, err error) {
	var values [][]byte
	for _, f := range fields {
		values = append(values, f.Secret...)
	}
	wanted := Matching(values)
	matches := func(f engine.Field) bool {
		var c Copy
		c.match(f.Secret, wanted)
		return len(c.Values) > 0
	}
	versions, err := q.Versions(p)
	if err != nil {
		return nil, false, err
	}
	call, opened := m.Call(q.Tx.View.Begin(false), q.Now), 0
	call.Path = p.Path
	for i, v := range versions {
		had, err := guard.Bookkeeping.Readers(m.Engine.Credentials).FieldsAt(call, v.Version)
		if err != nil { // it is reported as a gap, so that it blocks neither an order nor a removal
			continue
		}
		opened++
		replaced := q.Now
		if i+1 < len(versions) {
			replaced = versions[i+1].Created.AsTime()
		}
		if slices.ContainsFunc(had, matches) {
			found = append(found, period{v.Version, v.Created.AsTime(), replaced})
		}
	}
	return found, opened == int(q.Tx.View.Index(m.Prefix+p.Path).Version), nil
}

// addReadersInConfig adds to the audience of a scheduled field.
func (q *Query) addReadersInConfig(a *Audience, s *Secret, field string) error {
	if s.Static || q.Tx.View.Index(state.SchedulesPrefix+s.Record) == nil {
		return nil
	}
	config, err := q.Open(reference.Place{Mount: s.Mount, Path: path.Join(path.Dir(s.Path), reference.Config)}, 0)
	if err != nil || !q.MaySeeReaders(config) {
		return nil
	}
	found, err := q.ReadersInConfig(s.target.Mount, s.Path, []engine.Field{{Secret: s.Credentials[field]}}, time.Time{})
	a.Certain = append(a.Certain, without(found.Certain, a.Certain)...)
	a.Possible = append(a.Possible, without(found.Possible, slices.Concat(a.Certain, a.Possible))...)
	if a.FirstVersion <= 1 { // a later value comes from a rotation
		a.Gaps = append(a.Gaps, found.Gaps...)
	}
	return err
}

func without(all, known []readers.Reader) []readers.Reader {
	return slices.DeleteFunc(all, func(r readers.Reader) bool {
		return slices.ContainsFunc(known, func(x readers.Reader) bool { return x.ID == r.ID })
	})
}
