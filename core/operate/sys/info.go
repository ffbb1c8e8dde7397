// Package sys tells what a node knows of itself and of the API, and takes the orders that concern
// all nodes.
package sys

import (
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Store answers by what the others know. Make it with New.
type Store struct {
	host      domain.Host
	mounts    *mount.Router
	authority *authority.Store
	cfg       Config
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router, a *authority.Store, cfg Config) *Store {
	return &Store{host: host, mounts: mounts, authority: a, cfg: cfg}
}

// Config is what is told of this node.
type Config struct {
	ID string
	// Metrics are what the node measures; nil means nothing.
	Metrics prometheus.Gatherer
	// Hash stands for a value in audit records.
	Hash func(value []byte) []byte
	// DRMode is the role of the cluster in a pair, in Vault's words.
	DRMode func() string
}

// What Vault's tools ask a server about itself. It takes rights to hear it.
func (s *Store) aboutRoutes() []engine.Route {
	routes := []engine.Route{
		engine.Handle(engine.Read, "metrics", "read this node's metrics", s.metrics),
		engine.Handle(engine.Read, "host-info", "read this node's host information", s.hostInfo).Returns(hostInfoSchema),
		engine.Handle(engine.List, "version-history", "list the Vault API versions that the cluster has reported", s.versionHistory).Returns(versionHistorySchema),
		engine.Handle(engine.Read, "config/state/sanitized", "read this node's sanitized configuration", s.sanitizedConfig).Returns(sanitizedSchema),
		engine.Handle(engine.Write, "audit-hash/*", "hash a value as the audit log does", s.auditHash).Returns(auditHashSchema).InVault(engine.Vault{Beside: true}).
			Affecting(impact.Probe).
			Disclosing("Hashes a guess for comparison with the values in the audit log. Useful only with access to the audit log."),
		engine.Handle(engine.Read, "plugins/catalog", "list the built-in secrets engines and auth methods", s.listKinds).Returns(catalogSchema),
		engine.Handle(engine.Write, "plugins/reload/backend", "do nothing, because plugins are built in", reloadNothing).Accepts(reloadSchema),
		engine.Handle(engine.List, "plugins/catalog/+", "list the built-in plugins of one type", s.listKindsOf),
		engine.Handle(engine.Read, "plugins/catalog/*", "read a built-in plugin", s.readKind).Returns(pluginSchema),
	}
	for i := range routes {
		routes[i].RootNamespace = true
	}
	api := engine.Handle(engine.Read, "internal/specs/openapi", "generate an OpenAPI document for the paths that the caller may use", s.openAPI)
	replicas := engine.Handle(engine.Read, "replication/status", "read the replication status", s.replication).Returns(replicationSchema)
	version := engine.Handle(engine.Read, "internal/ui/version", "identify the server product", s.version).Returns(versionSchema)
	api.Open, replicas.Open, version.Open = true, true, true
	return append(routes, api, replicas, version, s.helpRoute(), s.formsRoute(),
		engine.Handle(engine.Read, "internal/counters/entities", "count the entities", count("entities", identity.EntitiesPrefix)).Returns(countSchema("entities")),
		engine.Handle(engine.Read, "internal/counters/tokens", "count the tokens", count("service_tokens", token.Prefix)).Returns(countSchema("service_tokens")),
	)
}

func count(what, prefix string) func(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Json, error) {
	return func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
		total := map[string]int{"total": state.Whole(call.Tx).View.Count(prefix)}
		return engine.JSON(map[string]any{"counters": map[string]any{what: total}})
	}
}

// versionHistory has one version: that whose API this is. It is as old as the cluster.
func (s *Store) versionHistory(_ context.Context, _ *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.Json, error) {
	made, err := s.authority.Made()
	if err != nil {
		return nil, err
	}
	type version struct {
		Built     *string `json:"build_date"`
		Previous  *string `json:"previous_version"`
		Installed string  `json:"timestamp_installed"`
	}
	keys, info := engine.PageOfNames(in, []string{engine.VaultVersion}).Keys, map[string]version{}
	for _, key := range keys {
		info[key] = version{Installed: made.UTC().Format(time.RFC3339)}
	}
	return engine.JSON(struct {
		Keys []string           `json:"keys"`
		Info map[string]version `json:"key_info"`
	}{append([]string{}, keys...), info})
}

func (s *Store) sanitizedConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	m, err := member.Find(state.Whole(call.Tx), s.cfg.ID)
	if err != nil {
		return nil, err
	}
	type part struct {
		Type   string            `json:"type"`
		Config map[string]string `json:"config,omitempty"`
	}
	return engine.JSON(struct {
		API       string `json:"api_addr"`
		Cluster   string `json:"cluster_addr"`
		Name      string `json:"cluster_name"`
		UI        bool   `json:"enable_ui"`
		Listeners []part `json:"listeners"`
		Seals     []part `json:"seals"`
		Storage   part   `json:"storage"`
	}{
		API: member.HTTPAddress(m), Cluster: member.ClusterAddress(m), Name: state.ClusterName(state.Cluster(s.host.State())),
		Listeners: []part{{"tcp", map[string]string{"address": m.HttpAddress}}}, Seals: []part{{Type: "shamir"}}, Storage: part{Type: "raft"},
	})
}

func (s *Store) replication(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Json, error) {
	return engine.JSON(map[string]map[string]string{"dr": {"mode": s.cfg.DRMode()}, "performance": {"mode": "disabled"}})
}

func (s *Store) version(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Json, error) {
	return engine.JSON(map[string]string{"version": engine.VaultVersion})
}

// auditHash uses one key for all devices, so it accepts any name. Scripts use "file" for the
// built-in log.
func (s *Store) auditHash(_ context.Context, _ *engine.Call, in *conclavev1.AuditHashRequest) (*conclavev1.Json, error) {
	if in.Input == "" {
		return nil, fault.New(fault.Invalid, `the "input" parameter is empty`)
	}
	return engine.JSON(map[string]string{"hash": "hmac-sha256:" + hex.EncodeToString(s.cfg.Hash([]byte(in.Input)))})
}

func (s *Store) kinds() map[string][]string {
	databases := []string{}
	for _, e := range s.mounts.Engines {
		databases = append(databases, e.Plugins...)
	}
	slices.Sort(databases)
	return map[string][]string{"auth": slices.Sorted(maps.Keys(s.mounts.Methods)), "secret": slices.Sorted(maps.Keys(s.mounts.Engines)), "database": databases}
}

func (s *Store) listKinds(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Json, error) {
	type kind struct {
		BuiltIn bool   `json:"builtin"`
		Status  string `json:"deprecation_status"`
		Name    string `json:"name"`
		Type    string `json:"type"`
		Version string `json:"version"`
	}
	detailed, out := []kind{}, map[string]any{}
	for _, of := range slices.Sorted(maps.Keys(s.kinds())) {
		out[of] = s.kinds()[of]
		for _, name := range s.kinds()[of] {
			detailed = append(detailed, kind{true, "supported", name, of, engine.BuiltInVersion})
		}
	}
	out["detailed"] = detailed
	return engine.JSON(out)
}

func (s *Store) listKindsOf(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	names, ok := s.kinds()[call.Path]
	if !ok {
		return nil, fault.New(fault.Invalid, "the plugin type must be auth, secret or database")
	}
	return engine.PageOfNames(in, names), nil
}

func (s *Store) readKind(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	of, name, _ := strings.Cut(call.Path, "/")
	if !slices.Contains(s.kinds()[of], name) {
		return nil, fault.New(fault.NotFound, "there is no such plugin; see 'conclave read sys/plugins/catalog'")
	}
	return engine.JSON(struct {
		Args    []string `json:"args"`
		BuiltIn bool     `json:"builtin"`
		Command string   `json:"command"`
		Name    string   `json:"name"`
		SHA256  string   `json:"sha256"`
		Version string   `json:"version"`
	}{Args: []string{}, BuiltIn: true, Name: name, Version: engine.BuiltInVersion})
}

var recordKinds = engine.Declare(engine.RestoreWithCluster, corsPath)

// Domain tells of the node, and takes the orders that concern all of them.
func (s *Store) Domain() domain.Domain {
	seal := engine.Handle(engine.Write, "seal", "seal all nodes", s.sealAll).Returns(returns()).Freeing() // only Sys.Seal adds the confirmation
	seal.Unmetered = true
	cluster := domain.ForOperators(
		seal,
		engine.Handle(engine.Write, "leader", "transfer leadership", s.transfer).Freeing().InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "step-down"}}}),
		engine.Handle(engine.Write, "time", "set cluster time back to the node clocks", s.setTimeBack).Returns(timeSchema).Freeing(),
	)
	return domain.Domain{Records: recordKinds, Sys: engine.Administering(impact.Neutral, slices.Concat(cluster, corsRoutes(), s.toolRoutes(), s.aboutRoutes())...)}
}
