package env

import (
	"errors"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// read returns the selected environment with its stored values. Overrides can be nil.
func (t *target) read(overrides map[string]string) (_ *reference.Environment, err error) {
	at, layers := reference.Place{Mount: t.stored.Mount, Path: t.stored.Path}, reference.Layers{Overrides: overrides}
	if t.stored.Version > 0 || t.stored.Unknown != "" {
		if layers.Service, err = t.readPlace(at); err != nil {
			return nil, err
		}
		if layers.Service.Fields == nil {
			return nil, fmt.Errorf("%s is raw bytes, and has no variables; move it with `conclave kv move`", at)
		}
	}
	if t.Preview != "" {
		p, err := t.FindPreview(t.c.Context(), t.cluster)
		if err != nil {
			return nil, err
		}
		preview, err := t.readPlace(reference.Place{Mount: at.Mount, Path: strings.TrimPrefix(p.Path, at.Mount+"/")})
		if err != nil {
			return nil, err
		}
		layers.Preview = preview.Fields
	}
	e := reference.EnvironmentOf(at, layers, t.readPlace)
	return e, e.Sets.Failure()
}

func (t *target) readPlace(p reference.Place) (reference.Content, error) {
	if p.Issued() {
		return reference.Content{}, errors.New("the role issues credentials only to running programs; use `conclave run`")
	}
	if p.Static {
		content, err := t.cluster.ReadTarget(t.c.Context(), client.ReferenceTarget{Mount: p.Mount, Path: p.Path, Static: true})
		return reference.Content{Fields: content.Fields}, err
	}
	s, err := t.cluster.KV(p.Mount).Get(t.c.Context(), p.Path)
	if err != nil {
		return reference.Content{}, err
	}
	return reference.ContentOf(s.Response()), nil
}

// readOwn is read with the user's overrides, which it names.
func (t *target) readOwn() (*reference.Environment, error) {
	overrides, err := t.Overrides()
	if err != nil {
		return nil, err
	}
	if len(overrides) > 0 {
		t.c.PrintErrln("conclave: your overrides apply:", join(namesOf(overrides)))
	}
	return t.read(overrides)
}

// exported cannot return the variables that exist only while a program runs.
func (t *target) exported(e *reference.Environment) (map[string]string, error) {
	values := map[string]string{}
	var omitted []string
	kind := "a file"
	for _, x := range e.Entries {
		isIssued := reference.Roles(x.Reference) != nil
		if isIssued {
			kind = "a file or a short-lived credential"
		}
		if x.File && !x.Is(reference.FromOverride) || isIssued {
			omitted = append(omitted, x.Name)
			continue
		}
		v := e.Resolve(x)
		if v.Err != nil {
			return nil, v.Err
		}
		values[x.Name] = v.Value
	}
	if omitted != nil {
		return values, cli.Incomplete(t.c, "an export omits %s, because %s needs `conclave run`", join(omitted), kind)
	}
	return values, nil
}
