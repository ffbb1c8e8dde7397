// Package cleanup deletes the entities that logins created and that nothing uses. See
// docs/internals/design/access.md#entity-cleanup.
package cleanup

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const day = 24 * 60 * 60

var errNotEnabled = fault.New(fault.NotFound, "this auth method has no entity cleanup; write unused_for to enable it")

type cleaner struct {
	host       domain.Host
	mounts     *mount.Router
	identities *identity.Store
}

// Domain has the settings of the auth methods, and the leader's job.
func Domain(host domain.Host, mounts *mount.Router, identities *identity.Store) domain.Domain {
	c := &cleaner{host, mounts, identities}
	enable := engine.Handle(engine.Write, "entity-cleanup/*", "delete the unused entities of an auth method automatically", c.write)
	enable.Sudo = true
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, identity.CleanupPrefix+"*"),
		Jobs:    []cluster.Job{{Name: "entity-cleanup", Run: c.run}},
		Sys: engine.Administering(impact.Neutral, enable,
			engine.Handle(engine.Read, "entity-cleanup/*", "read the entity cleanup of an auth method", c.read),
			engine.Handle(engine.Delete, "entity-cleanup/*", "keep the unused entities of an auth method", c.delete),
		),
	}
}

// load returns the record of the request's auth method. Since is nil if there is none.
func (c *cleaner) load(call *engine.Call) (path string, settings *conclavev1.EntityCleanup, err error) {
	tx := state.Whole(call.Tx)
	table, err := c.mounts.Table(tx.View)
	if err != nil {
		return "", nil, err
	}
	m := table.ByPath[mount.Auth+call.Path]
	if m == nil || m.BuiltIn {
		return "", nil, fault.New(fault.NotFound, "there is no such auth method with logins; specify its path without auth/, see 'conclave auth list'")
	}
	path = identity.CleanupPrefix + m.Accessor
	settings, err = state.Read(tx, path, new(conclavev1.EntityCleanup))
	return path, settings, err
}

func (c *cleaner) write(_ context.Context, call *engine.Call, in *conclavev1.EntityCleanup) (*conclavev1.EntityCleanup, error) {
	tx := state.Whole(call.Tx)
	path, settings, err := c.load(call)
	switch {
	case err != nil:
		return nil, err
	case in.UnusedForSeconds < day || in.UnusedForSeconds > engine.Century:
		return nil, fault.New(fault.Invalid, "unused_for must be from 1d to 100 years")
	}
	settings.UnusedForSeconds, settings.Since = in.UnusedForSeconds, cmp.Or(settings.Since, timestamppb.New(call.Now))
	return settings, state.Write(tx, path, settings, 0)
}

func (c *cleaner) read(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.EntityCleanup, error) {
	_, settings, err := c.load(call)
	if err != nil || settings.Since == nil {
		return nil, cmp.Or[error](err, errNotEnabled)
	}
	return settings, nil
}

func (c *cleaner) delete(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	path, settings, err := c.load(call)
	if err != nil || settings.Since == nil {
		return nil, cmp.Or[error](err, errNotEnabled)
	}
	state.Whole(call.Tx).Delete(path)
	return in, nil
}
