// Package infisical syncs to an environment of an Infisical project. A name is a folder followed by
// a key, such as /app/DB_PASSWORD.
package infisical

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// Kind describes the store.
var Kind = &destination.Kind{
	Required: []string{"url", "project_id", "project_environment", "client_id", "secret"},
	Locate: func(d *conclavev1.SyncDestination) (string, error) {
		return d.Url + "/" + d.ProjectId + "/" + d.ProjectEnvironment, nil
	},
	Name: func(path string) string { return "/" + strings.TrimPrefix(path, "/") },
	Check: func(name string, value content.Value) error {
		folder, key := split(name)
		return cmp.Or(infisical.CheckFolder(folder), infisical.CheckKey(key), infisical.CheckValue(value.Data))
	},
	Open: open,
}

// split does not clean the name, so that a field such as "../x" is rejected.
func split(name string) (folder, key string) {
	if folder, key = path.Split(name); len(folder) > len("//") {
		folder = strings.TrimSuffix(folder, "/")
	}
	return folder, key
}

type store struct {
	*destination.Connection
	api *infisical.Client
}

func open(c *destination.Connection) (destination.Store, error) {
	transport, err := c.Transport(c.Url)
	return &store{c, &infisical.Client{
		Transport: transport, URL: c.Url, Project: c.ProjectId, Environment: c.ProjectEnvironment,
		Tokens: infisical.UniversalAuth(transport, c.Url, c.ClientId, c.Secret),
	}}, err
}

func revisionOf(s *infisical.Secret) destination.Revision {
	return destination.Revision{ID: s.ID, Version: strconv.Itoa(s.Version)}
}

func (s *store) Read(ctx context.Context, name, _ string) (*destination.Remote, error) {
	folder, key := split(name)
	secret, err := destination.Fetch(ctx, s.Connection, func() (*infisical.Secret, error) { return s.api.Get(ctx, folder, key) })
	if infisical.NotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r := &destination.Remote{Revision: revisionOf(secret), Value: &content.Value{Data: []byte(secret.Value)}}
	var others []infisical.Metadata
	for _, m := range secret.Metadata {
		if m.Key == destination.Tag {
			r.Owner = m.Value
		} else {
			others = append(others, m)
		}
	}
	if r.Native = others; secret.Rotated {
		r.Managed = "Infisical rotates it; turn off its rotation there"
	}
	return r, nil
}

func (s *store) Write(ctx context.Context, c destination.Change) (destination.Revision, error) {
	folder, key := split(c.Name)
	set, metadata := s.api.Create, []infisical.Metadata{{Key: destination.Tag, Value: c.Owner}}
	if c.Seen != nil {
		set, metadata = s.api.Update, append(metadata, c.Seen.Native.([]infisical.Metadata)...)
	}
	request := func() (*infisical.Secret, error) { return set(ctx, folder, key, string(c.Value.Data), metadata) }
	written, err := destination.Fetch(ctx, s.Connection, request)
	if c.Seen == nil && infisical.NotFound(err) {
		if err = s.Send(ctx, func() error { return s.api.CreateFolder(ctx, folder) }); err == nil {
			written, err = destination.Fetch(ctx, s.Connection, request)
		}
	}
	if err != nil {
		return destination.Revision{}, translate(err)
	}
	return revisionOf(written), nil
}

func (s *store) Delete(ctx context.Context, name string, _ *destination.Remote) error {
	folder, key := split(name)
	return translate(s.Send(ctx, func() error { return s.api.Delete(ctx, folder, key) }))
}

func translate(err error) error {
	if errors.Is(err, infisical.ErrApproval) {
		return destination.ErrAwaitsApproval
	}
	return err
}
