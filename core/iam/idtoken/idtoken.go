// Package idtoken issues identity tokens: JWTs that tell other systems who a caller is.
//
// Each namespace has two issuers. Roles sign for entities or for themselves, with named keys. The
// cluster's own cloud clients use the federation issuer, whose key no role can name.
package idtoken

import (
	"context"
	"net/url"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The records are below corePrefix, at the paths of their routes.
const (
	corePrefix = "core/"
	configPath = "oidc/config"
	keyPrefix  = "oidc/key/"
	rolePrefix = "oidc/role/"
	// fencePath changes with each role, so that a key's changes conflict with a new role.
	fencePath = "oidc/fence"
)

// Store serves identity/oidc.
type Store struct {
	Host       domain.Host
	Identities *identity.Store
	Gate       *cutoff.Gate
	Mounts     *mount.Router
	Tokens     *token.Store
}

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	routes := slices.Concat([]engine.Route{
		engine.Handle(engine.Write, configPath, "set the issuer of identity tokens", writeConfig),
		engine.Handle(engine.Read, configPath, "read the issuer of identity tokens", readConfig),
		engine.Handle(engine.Read, "oidc/token/{name}", "generate an identity token for the caller", issue).
			Issuing().InVault(engine.Vault{Missing: engine.BadRequest}).Affecting(impact.Use).
			Disclosing("Signs an identity token for the caller."),
		engine.Handle(engine.Write, "oidc/issue/{name}", "generate an identity token whose subject is the role", issueForRole).
			AsReadOnly().Issuing().Revealing(engine.Credential{Record: rolePrefix, About: rolePrefix}).Affecting(impact.Reveal).
			Disclosing("Signs an identity token for a role."),
		engine.Handle(engine.Write, "oidc/introspect", "verify an identity token", s.introspect).
			AsReadOnly().InVault(engine.Vault{Beside: true}),
	}, keyRoutes(), roles.Routes().All(), entities.routes(), federation.routes())
	return domain.Domain{
		Mounts:      map[string]*engine.Engine{"identity": {Routes: engine.Administering(impact.Either, routes...)}},
		Records:     engine.Declare(engine.RestoreWithCluster, corePrefix+"oidc/*"),
		Credentials: credentials(),
		Jobs:        []cluster.Job{{Name: jobName, Run: s.rotateDue}},
	}
}

func recordsOf(v *state.View) engine.Tx { return v.Begin(false).Below(corePrefix) }

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.IdentityTokenConfig, error) {
	config, _, err := engine.Load(call.Tx, configPath, new(conclavev1.IdentityTokenConfig))
	return config, err
}

func writeConfig(ctx context.Context, call *engine.Call, in *conclavev1.IdentityTokenConfig) (*conclavev1.Nothing, error) {
	if in.Issuer == "" {
		call.Tx.Delete(configPath)
		return new(conclavev1.Nothing), nil
	}
	if err := cloud.CheckURL(in.Issuer); err != nil {
		return nil, invalid("issuer %v", err)
	}
	if u, _ := url.Parse(in.Issuer); u.Path != "" && u.Path != "/" || len(in.Issuer) > 255 {
		return nil, invalid("issuer must have only a scheme, a host and a port, such as https://conclave.example.com:8200")
	}
	if _, err := ensureKey(ctx, call, federationKey); err != nil {
		return nil, err
	}
	if call.VaultAPI { // Vault's clients expect a response with a body
		call.Warn("verifiers must trust this issuer; tokens of a previous issuer fail introspection")
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, configPath, in)
}

// issuer is one of the two issuers of a namespace, by its path in the mount.
type issuer string

const (
	entities   issuer = "oidc"
	federation issuer = "oidc/plugins"
)

var errNoIssuer = fault.New(fault.Precondition,
	"identity tokens have no issuer in this namespace; run 'conclave write identity/oidc/config issuer=https://HOST:8200'")

// url returns the value of the claim iss.
func (i issuer) url(v *state.View) (string, error) {
	config, ok, err := engine.Load(recordsOf(v), configPath, new(conclavev1.IdentityTokenConfig))
	if err != nil {
		return "", err
	}
	if !ok && i == entities {
		config.Issuer = defaultIssuer(v)
	}
	if config.Issuer == "" {
		return "", errNoIssuer
	}
	namespace, err := v.Path()
	return strings.TrimSuffix(config.Issuer, "/") + path.Join("/v1", namespace, "identity", string(i)), err
}

// defaultIssuer returns the HTTP address of the voter with the lowest node ID, so that all nodes
// agree and an election changes nothing.
func defaultIssuer(v *state.View) string {
	var first *peerv1.MemberRecord
	for _, r := range v.State().Scan(fsm.Open(state.OpenMembers)) {
		m := new(peerv1.MemberRecord)
		if proto.Unmarshal(r.Value, m) == nil && !m.Replica && m.HttpAddress != "" && (first == nil || m.Id < first.Id) {
			first = m
		}
	}
	if first == nil {
		return ""
	}
	return "https://" + first.HttpAddress
}
