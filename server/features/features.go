// Package features plugs lifecycle and govern into core. Nodes and core/coretest both use it, so
// tests see the same routes, jobs and records as production. It is not part of the public Go API.
package features

import (
	"slices"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/govern"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/lifecycle"
	"github.com/conclave-secrets/conclave/lifecycle/profile"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// Config has the node's settings that only features use.
type Config struct {
	// TokenFiles are the federated tokens that the node offers to syncs, by name.
	TokenFiles map[string]secretsync.TokenFile
	// AuditRetention is what the node applies to its log. Evidence packs report it.
	AuditRetention audit.Retention
}

// Build is the value for core.Config.Features.
func (c Config) Build(s *core.Services) core.Features {
	l := lifecycle.New(s, c.TokenFiles)
	g := govern.New(s, l.Rotations, l.Enrollments, effective.Managers{Member: l.Teams.RemoveReviewed, Role: l.Apps.RemoveReviewed}, c.AuditRetention)
	return core.Features{
		Domains:      slices.Concat(l.Domains, g.Domains),
		Callers:      g.Machines,
		AdoptProfile: profile.Adopt,
		Rotators:     rotation.Webhooks,
	}
}
