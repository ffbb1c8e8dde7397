package kv

import (
	"context"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxDeleteAfter is a century. More would be a mistake, and could overflow.
const maxDeleteAfter = 100 * 365 * 24 * 60 * 60

func writeMetadata(_ context.Context, call *engine.Call, in *conclavev1.WriteMetadataRequest) (*conclavev1.WriteMetadataResponse, error) {
	e, err := beginAny(call)
	if err != nil {
		return nil, err
	}
	return e.writeMetadata(in)
}

// patchMetadata is writeMetadata for a secret that is there.
func patchMetadata(_ context.Context, call *engine.Call, in *conclavev1.WriteMetadataRequest) (*conclavev1.WriteMetadataResponse, error) {
	e, err := begin(call)
	if err != nil {
		return nil, err
	}
	return e.writeMetadata(in)
}

func (e *edit) writeMetadata(in *conclavev1.WriteMetadataRequest) (*conclavev1.WriteMetadataResponse, error) {
	if err := e.describe(in.Metadata); err != nil {
		return nil, err
	}
	if m := in.Metadata; m != nil && (m.Class != nil || m.Expires != nil) {
		if err := e.classify(e.newest.kind, e.value, m.Expires != nil); err != nil {
			return nil, err
		}
	}
	if !listsOnlyServers(in.Metadata) {
		if err := e.prune(true); err != nil {
			return nil, err
		}
	}
	e.save()
	return &conclavev1.WriteMetadataResponse{Warning: present(&e.warning)}, nil
}

// describe changes the fields that are present. A text that is present and empty is removed, as is
// a zero time.
func (e *edit) describe(m *conclavev1.Metadata) error {
	before := e.index.Labels()
	if m != nil {
		if err := e.setIndex(m); err != nil {
			return err
		}
		if err := e.checkDirectory(before); err != nil {
			return err
		}
		if err := e.setSettings(m); err != nil {
			return err
		}
		if err := e.setCustom(m.CustomMetadata); err != nil {
			return err
		}
	}
	if e.isNew {
		return e.call.Options.CheckLabels(nil, e.index.Labels())
	}
	return e.call.Options.CheckLabels(&before, e.index.Labels())
}

// checkDirectory objects to a label that changes to another value than its directory has.
func (e *edit) checkDirectory(before engine.Labels) error {
	if e.index.Owner == before.Owner && e.index.Environment == before.Environment {
		return nil
	}
	d := e.call.DirectoryLabels()
	contradicts := func(now, before, want string) bool { return want != "" && now != before && now != want }
	if !contradicts(e.index.Owner, before.Owner, d.Owner) && !contradicts(e.index.Environment, before.Environment, d.Environment) {
		return nil
	}
	text := fmt.Sprintf("this directory is for secrets with owner=%s and environment=%s, and other labels change who can read them", d.Owner, d.Environment)
	if d.OfTeam {
		return fault.New(fault.Invalid, "%s; omit the labels, or choose another path", text)
	}
	e.warning = text
	e.call.Warn("%s", text)
	return nil
}

// warnOfEnvironment tells the writer of a value that an earlier label decides who can read it.
func (e *edit) warnOfEnvironment() {
	if e.isNew || e.warning != "" || e.index.Environment == "" {
		return
	}
	if want := e.call.DirectoryLabels().Environment; want != "" && want != e.index.Environment {
		e.warning = fmt.Sprintf("this secret is in a directory for %s, but policies for the environment %q can read it; if that is not intended, set environment=%[1]s and replace the value", want, e.index.Environment)
		e.call.Warn("%s", e.warning)
	}
}

func (e *edit) setIndex(m *conclavev1.Metadata) error {
	x := &e.index
	if m.Class != nil {
		if err := class.Known(*m.Class); err != nil {
			return err
		}
		if x.Class != int32(*m.Class) { // the secret part is another one now
			if err := e.trace(); err != nil {
				return err
			}
			for i := range e.versions {
				e.versions[i].print = 0
			}
			if err := e.resetCredentials(*m.Class); err != nil {
				return err
			}
		}
		x.Class = int32(*m.Class)
	}
	for _, field := range []struct {
		name  string
		value *string
		to    *string
		max   int
	}{
		{"owner", m.Owner, &x.Owner, maxLabel},
		{"environment", m.Environment, &x.Environment, maxLabel},
		{"sensitivity", m.Sensitivity, &x.Sensitivity, maxLabel},
		{"description", m.Description, &x.Description, MaxDescription},
	} {
		if field.value == nil {
			continue
		}
		if err := engine.CheckLine("the "+field.name, *field.value, field.max); err != nil {
			return err
		}
		*field.to = *field.value
	}
	if m.Expires != nil {
		if m.Expires.CheckValid() != nil || m.Expires.Seconds < 0 {
			return fault.New(fault.Invalid, "expires must be a valid time after 1970")
		}
		x.Expires = m.Expires.Seconds
	}
	return nil
}

func (e *edit) setSettings(m *conclavev1.Metadata) error {
	if m.MaxVersions != nil {
		if *m.MaxVersions > MaxVersions {
			return fault.New(fault.Invalid, "max_versions must be at most %d", MaxVersions)
		}
		e.maxVersions = *m.MaxVersions
	}
	if m.DeleteVersionAfterSeconds != nil {
		if *m.DeleteVersionAfterSeconds > maxDeleteAfter {
			return fault.New(fault.Invalid, "delete_version_after_seconds must be at most %d (100 years)", maxDeleteAfter)
		}
		e.deleteAfter = *m.DeleteVersionAfterSeconds
	}
	if m.CasRequired != nil {
		e.casRequired = *m.CasRequired
	}
	return nil
}

// classify checks a value by the secret's class and takes over the expiry that the value states. An
// expiry derived from an earlier value ends with that value.
func (e *edit) classify(kind kind, value []byte, given bool) error {
	if kind == none {
		return nil
	}
	expires, err := class.Check(conclavev1.Class(e.index.Class), class.Value{Object: kind == object, Data: value})
	if err != nil {
		return err
	}
	switch {
	case expires == 0 && e.derivedExpiry && !given:
		e.index.Expires = 0
	case expires != 0 && given && e.index.Expires != expires:
		return fault.New(fault.Invalid, "this value contains its own expiration time; omit expires from the metadata")
	case expires != 0:
		e.index.Expires = expires
	}
	e.derivedExpiry = expires != 0
	return nil
}
