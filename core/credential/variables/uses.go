package variables

import (
	"maps"
	"path"
	"slices"

	"github.com/conclave-secrets/conclave/internal/reference"
)

// Receiver is an app whose variables refer to a secret.
type Receiver struct {
	// App is OWNER/NAME/ENVIRONMENT.
	App       string
	Variables []reference.Variable
}

// Receivers returns what the apps that refer to a secret would get if it had other values in some
// fields. It authorizes nothing, so use it with an exempt query.
func (q *Query) Receivers(target reference.Place, fields map[string]string) (all []Receiver, err error) {
	referrers, err := q.referrers(target)
	if err != nil {
		return nil, err
	}
	read := func(p reference.Place) (reference.Content, error) {
		s, err := q.Open(p, 0)
		if err != nil {
			return reference.Content{}, err
		}
		content := s.Content
		if p == target {
			content.Fields = maps.Clone(content.Fields)
			maps.Copy(content.Fields, fields)
		}
		return content, nil
	}
	for _, r := range referrers {
		config, err := read(r.config)
		if err != nil {
			return nil, err
		}
		all = append(all, Receiver{path.Dir(r.config.Path), slices.Collect(reference.EnvironmentOf(r.config, reference.Layers{Service: config}, read).Variables())})
	}
	return all, nil
}
