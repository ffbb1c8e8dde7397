package acme

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	eabAlways, eabNewAccounts, eabNotRequired = "always-required", "new-account-required", "not-required"
	policyForbid, policyVerbatim, policyRole  = "forbid", "sign-verbatim", "role:"

	defaultMaxTTL = 90 * 24 * 3600
	maxListItems  = 256
)

func configRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Read, configPath, "read the ACME configuration",
			func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ACMEConfig, error) {
				return loadConfig(call.Tx)
			}),
		engine.Handle(engine.Write, configPath, "configure the ACME server", writeConfig),
	}
}

func loadConfig(tx engine.Tx) (*conclavev1.ACMEConfig, error) {
	c, found, err := engine.Load(tx, configPath, new(conclavev1.ACMEConfig))
	if !found {
		c.AllowedIssuers, c.AllowedRoles = []string{"*"}, []string{"*"}
	}
	setDefaults(c)
	return c, err
}

func setDefaults(c *conclavev1.ACMEConfig) {
	c.DefaultDirectoryPolicy = cmp.Or(c.DefaultDirectoryPolicy, policyForbid)
	c.EabPolicy = cmp.Or(c.EabPolicy, eabAlways)
	c.MaxTtl = cmp.Or(c.MaxTtl, defaultMaxTTL)
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.ACMEConfig) (*conclavev1.ACMEConfig, error) {
	c, err := loadConfig(call.Tx)
	if err != nil {
		return nil, err
	}
	engine.Update(c, proto.CloneOf(in))
	setDefaults(c)
	if err := cmp.Or(checkSettings(c), checkNetwork(call, c)); err != nil {
		return nil, err
	}
	if c.Enabled { // so that ACME can be disabled after a role or an issuer was deleted
		if err := checkReferences(call, c); err != nil {
			return nil, err
		}
		if c.EabPolicy == eabNotRequired {
			call.Warn("without external account binding, every client that can reach the server can register and order certificates for the names that it controls")
		}
	}
	if err := createNonceKey(call); err != nil {
		return nil, err
	}
	return c, engine.Store(call.Tx, configPath, c)
}

func checkSettings(c *conclavev1.ACMEConfig) error {
	role, byRole := strings.CutPrefix(c.DefaultDirectoryPolicy, policyRole)
	switch {
	case !slices.Contains([]string{eabAlways, eabNewAccounts, eabNotRequired}, c.EabPolicy):
		return fault.New(fault.Invalid, "eab_policy must be %s, %s or %s", eabAlways, eabNewAccounts, eabNotRequired)
	case byRole && engine.CheckItemName(role) != nil, !byRole && role != policyForbid && role != policyVerbatim:
		return fault.New(fault.Invalid, "default_directory_policy must be %s, %s or %sNAME", policyForbid, policyVerbatim, policyRole)
	case byRole && !allows(c.AllowedRoles, role):
		return fault.New(fault.Invalid, "the role of default_directory_policy must be in allowed_roles")
	case c.MaxTtl > engine.Century:
		return fault.New(fault.Invalid, "max_ttl must be at most 100 years")
	}
	for _, names := range [][]string{c.AllowedRoles, c.AllowedIssuers} {
		invalid := func(name string) bool { return engine.CheckItemName(name) != nil }
		if !slices.Equal(names, []string{"*"}) && (len(names) == 0 || len(names) > maxListItems || slices.ContainsFunc(names, invalid)) {
			return fault.New(fault.Invalid, `allowed_roles and allowed_issuers must each be "*" or a list of 1 to %d names`, maxListItems)
		}
	}
	return nil
}

func allows(list []string, name string) bool {
	return slices.Contains(list, "*") || slices.Contains(list, name)
}

func checkNetwork(call *engine.Call, c *conclavev1.ACMEConfig) error {
	n, err := networkOf(c, call.Options.Tenant)
	if err != nil {
		return err
	}
	loopback := func(p netip.Prefix) bool { return p.Addr().IsLoopback() }
	if call.Options.Tenant && (slices.ContainsFunc(n.permitted, loopback) || n.resolver.Addr().Unmap().IsLoopback()) {
		return fault.New(fault.Denied, "loopback addresses are allowed only in the root namespace: other namespaces cannot reach services on the nodes")
	}
	return nil
}

func checkReferences(call *engine.Call, c *conclavev1.ACMEConfig) error {
	cluster, err := pki.ClusterConfig(call.Tx)
	if err != nil {
		return err
	}
	if cluster.Path == "" {
		return fault.New(fault.Invalid, "ACME needs the URL of this mount: first set path in config/cluster, such as https://conclave.example:8200/v1/pki")
	}
	if !strings.HasPrefix(cluster.Path, "https://") {
		call.Warn("the path in config/cluster does not start with https://, which ACME clients require")
	}
	roles := c.AllowedRoles
	if role, ok := strings.CutPrefix(c.DefaultDirectoryPolicy, policyRole); ok {
		roles = append([]string{role}, roles...)
	}
	for _, name := range roles {
		if _, err := pki.LoadRole(call, name); err != nil && name != "*" {
			return missing(err, "role", name)
		}
	}
	for _, ref := range c.AllowedIssuers {
		if _, err := pki.LoadIssuer(call, ref); err != nil && ref != "*" {
			return missing(err, "issuer", ref)
		}
	}
	return nil
}

func missing(err error, kind, name string) error {
	if fault.Is(err, fault.Internal) {
		return err
	}
	return fault.Wrap(err, fault.Invalid, "the %s %s does not exist in this mount", kind, name)
}
