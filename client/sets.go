package client

import (
	"encoding/json"
	"slices"

	"github.com/conclave-secrets/conclave/internal/reference"
)

// Includes returns the shared sets that the variables of a service include, as OWNER/NAME, in order
// of precedence. Client.Resolve and KV.Latest add their variables.
func (s *Secret) Includes() (names []string) {
	for _, r := range reference.Inclusions(s.references) {
		names = append(names, r.Name)
	}
	return names
}

// Include returns a secret with the variables that its shared sets supply, or s if it includes
// none. It calls read for each set, also after an error. The references of the result are not
// resolved.
func (s *Secret) Include(read func(ReferenceTarget) (*Secret, error)) (*Secret, error) {
	if len(s.Includes()) == 0 {
		return s, nil
	}
	return s.merge(s, nil, nil, read)
}

// Merge is Inherit and Include in one step, with overrides that take precedence over all layers,
// also within the references of a shared set. Parent applies only to a preview. A secret that is no
// preview and includes no set is returned as it is, so pass the overrides to Resolve too.
func (s *Secret) Merge(parent *Secret, overrides map[string]string, read func(ReferenceTarget) (*Secret, error)) (*Secret, error) {
	switch {
	case s.previewOf != "" && parent == nil:
		return s.Inherit(nil)
	case s.previewOf != "":
		return s.merge(parent, s, overrides, read)
	case len(s.Includes()) == 0:
		return s, nil
	}
	return s.merge(s, nil, overrides, read)
}

// merge returns a copy of s with the entries of an environment. The preview can be nil. Without
// read, the result still includes its sets.
func (s *Secret) merge(service, preview *Secret, overrides map[string]string, read func(ReferenceTarget) (*Secret, error)) (_ *Secret, err error) {
	merged := *s
	merged.references = nil
	layers := reference.Layers{Overrides: overrides, Service: service.content()}
	stored := map[reference.Origin]*Secret{reference.FromService: service}
	if preview != nil {
		merged.Path, merged.previewOf = preview.previewOf, ""
		layers.Preview, stored[reference.FromPreview] = preview.literals(), preview
	}
	if read == nil {
		merged.references = reference.Inclusions(service.references)
		layers.Service.References = slices.DeleteFunc(layers.Service.References, reference.IsInclusion)
	}
	sets := map[reference.Place]*Secret{}
	e := reference.EnvironmentOf(reference.Place{Path: merged.Path}, layers, func(p reference.Place) (reference.Content, error) {
		set, err := read(ReferenceTarget{Mount: p.Mount, Path: p.Path})
		if err != nil {
			return reference.Content{}, err
		}
		sets[p] = set
		return set.content(), nil
	})
	for _, set := range e.Sets {
		if set.Err != nil {
			set.Err = resolverError(set.Err)
			return nil, set.Failure()
		}
		stored[reference.Origin(set.Name)] = sets[set.Place]
	}
	literals := map[reference.Origin]map[string]json.RawMessage{} // they keep their JSON types
	for origin, layer := range stored {
		var fields map[string]json.RawMessage
		if err := layer.Decode(&fields); err != nil {
			return nil, err
		}
		literals[origin] = fields
	}
	fields := map[string]any{}
	for _, x := range e.Entries {
		switch {
		case x.Reference != nil:
			merged.references = append(merged.references, x.Reference)
		case x.Origin == reference.FromOverride:
			fields[x.Name] = x.Text
		default:
			fields[x.Name] = literals[x.Origin][x.Name]
		}
		if x.File {
			merged.references = append(merged.references, reference.FileMark(x.Name))
		}
	}
	merged.data, err = encode(fields)
	return &merged, err
}

func (s *Secret) content() reference.Content {
	c := reference.Content{Fields: s.literals(), Owner: s.Metadata.Owner, Environment: s.Metadata.Environment}
	c.References, c.Files = reference.Split(s.references)
	return c
}
