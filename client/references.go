package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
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
		if !r.File && !reference.IsInclusion(r) {
			texts[r.Name] = reference.Text(r)
		}
	}
	return texts
}

// Files returns the names of the variables that a program expects as files. Their values are the
// contents of those files.
func (s *Secret) Files() []string {
	_, files := reference.Split(s.references)
	return files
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
// once, with the caller's permissions. A reference to a role that issues credentials is ErrInvalid;
// see agent.FollowWith.
func (c *Client) Resolve(ctx context.Context, s *Secret) (map[string]string, error) {
	s, err := c.complete(ctx, s)
	if err != nil {
		return nil, err
	}
	return s.Resolve(nil, func(t ReferenceTarget) (TargetContent, error) { return c.ReadTarget(ctx, t) })
}

// complete adds the variables of a preview's parent, and of included sets.
func (c *Client) complete(ctx context.Context, s *Secret) (*Secret, error) {
	parent, err := c.parentOf(ctx, s)
	if err != nil {
		return nil, err
	}
	if err := c.checkNamespace(ctx, cmp.Or(parent, s)); err != nil {
		return nil, err
	}
	return s.Merge(parent, nil, func(t ReferenceTarget) (*Secret, error) { return c.KV(t.Mount).Get(ctx, t.Path) })
}

// checkNamespace rejects a secret that was read through a child namespace in its mount's path. The
// same targets in the client's namespace are other secrets.
func (c *Client) checkNamespace(ctx context.Context, s *Secret) error {
	if len(s.references) > 0 && strings.Contains(s.mount, "/") {
		if _, err := c.Call(ctx, "read", "sys/internal/ui/mounts/"+s.mount, nil); err != nil {
			return fmt.Errorf("%s has references, so Config.Namespace must be its namespace: %w", s.Path, err)
		}
	}
	return nil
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
// and wraps the error of read. A secret that includes shared sets needs Include first.
func (s *Secret) Resolve(overrides map[string]string, read func(ReferenceTarget) (TargetContent, error)) (map[string]string, error) {
	if sets := s.Includes(); len(sets) > 0 {
		return nil, invalid("%s includes the shared set %s: use Client.Resolve, or call Secret.Include first", s.Path, sets[0])
	}
	e := reference.EnvironmentOf(reference.Place{Path: s.Path}, reference.Layers{Overrides: overrides, Service: s.content()}, func(p reference.Place) (reference.Content, error) {
		if p.Issued() {
			return reference.Content{}, invalid("the role issues credentials only to running programs; use `conclave run`, or agent.FollowWith in Go")
		}
		content, err := read(ReferenceTarget{p.Mount, p.Path, p.Static})
		return reference.Content{Fields: content.Fields, Owner: content.Owner, Environment: content.Environment}, err
	})
	values := map[string]string{}
	for v := range e.Variables() {
		if failure, failed := errors.AsType[*reference.Error](v.Err); failed {
			failure.Err = resolverError(failure.Err)
			return nil, failure
		}
		values[v.Name] = v.Value
	}
	return values, nil
}

// resolverError gives the resolver's own errors their reasons.
func resolverError(err error) error {
	switch err.(type) {
	case reference.InvalidError:
		return invalid("%s", err)
	case reference.LabelError:
		return &Error{Reason: ErrDenied, Message: err.Error()}
	case reference.NoFieldError:
		return &Error{Reason: ErrNotFound, Message: err.Error()}
	}
	return err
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
	resolved.references = slices.DeleteFunc(slices.Clone(s.references), func(r *conclavev1.Reference) bool { return !r.File })
	return &resolved, nil
}

// Targets yields the other secrets that Resolve reads, each once, with the first variable that
// refers to it. That includes shared sets, but their targets only after Include.
func (s *Secret) Targets(overrides map[string]string) iter.Seq2[ReferenceTarget, string] {
	return func(yield func(ReferenceTarget, string) bool) {
		seen := map[ReferenceTarget]bool{}
		for name, p := range reference.Others(s.references) {
			t := ReferenceTarget{p.Mount, p.Path, p.Static}
			if _, overridden := overrides[name]; overridden || seen[t] || p.Kind != "" || reference.ScopeOf(s.Path).Check(p) != nil {
				continue
			}
			if seen[t] = true; !yield(t, name) {
				return
			}
		}
	}
}
