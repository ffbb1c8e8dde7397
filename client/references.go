package client

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// References returns the text of the variables that refer to other secrets, by name. They are not
// among the secret's fields; see Client.Resolve. The text can contain secrets.
func (s *Secret) References() map[string]string {
	texts := make(map[string]string, len(s.references))
	for _, r := range s.references {
		texts[r.Name] = reference.Text(r)
	}
	return texts
}

// ReferenceTarget is a secret that a variable refers to.
type ReferenceTarget struct {
	Mount, Path string
	// Static says that it is the credential of a static role, and not a KV secret.
	Static bool
}

// String returns MOUNT/PATH.
func (t ReferenceTarget) String() string { return t.Mount + "/" + t.Path }

// TargetContent is what a ReferenceTarget holds. Only a KV secret has labels.
type TargetContent struct {
	Fields             map[string]string
	Owner, Environment string
}

// Resolve returns the fields of a secret and the values of its references. It reads each target
// once, with the caller's permissions.
func (c *Client) Resolve(ctx context.Context, s *Secret) (map[string]string, error) {
	return s.Resolve(nil, func(t ReferenceTarget) (TargetContent, error) { return c.ReadTarget(ctx, t) })
}

// ReadTarget reads the current content of a target.
func (c *Client) ReadTarget(ctx context.Context, t ReferenceTarget) (TargetContent, error) {
	if t.Static {
		output, err := c.Call(ctx, "read", t.String(), nil)
		return TargetContent{Fields: dotenv.Fields(output)}, err
	}
	s, err := c.KV(t.Mount).Get(ctx, t.Path)
	if err != nil {
		return TargetContent{}, err
	}
	return TargetContent{s.literals(), s.Metadata.Owner, s.Metadata.Environment}, nil
}

func (s *Secret) literals() map[string]string {
	if !s.object {
		return map[string]string{}
	}
	return dotenv.Fields(s.data)
}

// Resolve is Client.Resolve for a program that reads or watches the targets itself. Overrides
// replace variables before the references are resolved. An error names the variable and its target,
// and wraps the error of read.
func (s *Secret) Resolve(overrides map[string]string, read func(ReferenceTarget) (TargetContent, error)) (map[string]string, error) {
	r := resolution{reference.ScopeOf(s.Path), read, map[ReferenceTarget]map[string]string{{}: s.literals()}}
	maps.Copy(r.fields[ReferenceTarget{}], overrides)
	values, size := maps.Clone(r.fields[ReferenceTarget{}]), 0
	for _, variable := range s.references {
		if _, overridden := overrides[variable.Name]; overridden {
			continue
		}
		var value strings.Builder
		for _, p := range variable.Parts {
			text, err := r.part(p)
			if size += len(text); size > maxResolved {
				err = invalid("the references add up to more than %d MiB", maxResolved>>20)
			}
			if err != nil {
				return nil, fmt.Errorf("%s refers to %s: %w", variable.Name, reference.Target(p), err)
			}
			value.WriteString(text)
		}
		values[variable.Name] = value.String()
	}
	return values, nil
}

// Resolved is Resolve that returns a copy of the secret, in which references and overrides are
// string fields. The other fields keep their JSON types.
func (s *Secret) Resolved(overrides map[string]string, read func(ReferenceTarget) (TargetContent, error)) (*Secret, error) {
	if len(s.references)+len(overrides) == 0 {
		return s, nil
	}
	values, err := s.Resolve(overrides, read)
	if err != nil {
		return nil, err
	}
	var literals map[string]json.RawMessage
	if err := s.Decode(&literals); err != nil {
		return nil, err
	}
	fields := map[string]any{}
	for name, value := range values {
		if _, overridden := overrides[name]; overridden || literals[name] == nil {
			fields[name] = value
		} else {
			fields[name] = literals[name]
		}
	}
	resolved := *s
	if resolved.data, err = encode(fields); err != nil {
		return nil, err
	}
	resolved.references = nil
	return &resolved, nil
}

// Targets yields the other secrets that Resolve reads, each once, with the first variable that
// refers to it.
func (s *Secret) Targets(overrides map[string]string) iter.Seq2[ReferenceTarget, string] {
	return func(yield func(ReferenceTarget, string) bool) {
		seen := map[ReferenceTarget]bool{}
		for name, p := range reference.Others(s.references) {
			t := ReferenceTarget{p.Mount, p.Path, p.Static}
			if _, overridden := overrides[name]; overridden || seen[t] || reference.ScopeOf(s.Path).Check(p) != nil {
				continue
			}
			if seen[t] = true; !yield(t, name) {
				return
			}
		}
	}
}

// maxResolved keeps many references to a large value from exhausting a reader's memory.
const maxResolved = 4 << 20

// resolution has the fields of the targets that were read, and of the secret itself.
type resolution struct {
	scope  reference.Scope
	read   func(ReferenceTarget) (TargetContent, error)
	fields map[ReferenceTarget]map[string]string
}

func (r resolution) part(p *conclavev1.ReferencePart) (string, error) {
	if p.Field == "" {
		return p.Text, nil
	}
	t := ReferenceTarget{p.Mount, p.Path, p.Static}
	if _, known := r.fields[t]; !known {
		if err := r.scope.Check(p); err != nil {
			return "", invalid("%s", err)
		}
		content, err := r.read(t)
		if err != nil {
			return "", err
		}
		if err := r.scope.CheckLabels(content.Owner, content.Environment); err != nil && !t.Static {
			return "", &Error{Reason: ErrDenied, Message: err.Error()}
		}
		r.fields[t] = content.Fields
	}
	value, ok := r.fields[t][p.Field]
	if !ok {
		return "", &Error{Reason: ErrNotFound, Message: "the secret has no such field"}
	}
	return reference.Encode(p, value), nil
}
