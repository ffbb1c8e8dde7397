package acme

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// directory is one ACME endpoint of a mount. Accounts and EAB keys belong to one directory, so the
// permission to create an EAB key there decides who can use its role.
type directory struct {
	config *conclavev1.ACMEConfig
	// prefix is its path in the mount, such as "roles/web/acme/", and base the URL of the mount.
	prefix, base string
	role         *pki.Role
	issuer       *pki.Issuer
}

// url never depends on the Host header, which the client chooses.
func (d *directory) url(resource string) string { return d.base + "/" + d.prefix + resource }

func param(call *engine.Call, name string) string {
	if !slices.Contains(call.Route.Params, name) {
		return ""
	}
	return call.Param(name)
}

func prefixOf(call *engine.Call) (prefix string) {
	if issuer := param(call, "issuer_ref"); issuer != "" {
		prefix = "issuer/" + issuer + "/"
	}
	if role := param(call, "role"); role != "" {
		prefix += "roles/" + role + "/"
	}
	return prefix + "acme/"
}

func baseURL(tx engine.Tx) (string, error) {
	cluster, err := pki.ClusterConfig(tx)
	return strings.TrimSuffix(cluster.GetPath(), "/"), err
}

// openDirectory returns the directory of a request, or the problem that it is not served.
func openDirectory(call *engine.Call) (_ *directory, err error) {
	d := &directory{prefix: prefixOf(call)}
	if d.config, err = loadConfig(call.Tx); err != nil {
		return nil, err
	}
	if d.base, err = baseURL(call.Tx); err != nil {
		return nil, err
	}
	if !d.config.Enabled || d.base == "" {
		return nil, reject(http.StatusNotFound, "malformed", "ACME is disabled on this mount; it needs enabled in config/acme and path in config/cluster")
	}
	if err = d.chooseRole(call); err == nil {
		err = d.chooseIssuer(call)
	}
	if err != nil {
		return nil, asProblem(err, http.StatusNotFound, "malformed")
	}
	return d, nil
}

func (d *directory) chooseRole(call *engine.Call) (err error) {
	name, policy := param(call, "role"), d.config.DefaultDirectoryPolicy
	if role, ok := strings.CutPrefix(policy, policyRole); ok {
		name = cmp.Or(name, role)
	}
	switch {
	case name == "" && policy == policyVerbatim:
		d.role = pki.VerbatimRole()
	case name == "":
		return unauthorized("this directory has no role; use roles/ROLE/acme/directory, or set default_directory_policy in config/acme")
	case !allows(d.config.AllowedRoles, name):
		return unauthorized("the role is not in allowed_roles of config/acme")
	default:
		d.role, err = pki.LoadRole(call, name)
	}
	return err
}

func (d *directory) chooseIssuer(call *engine.Call) (err error) {
	d.issuer, err = pki.LoadIssuer(call, cmp.Or(param(call, "issuer_ref"), d.role.IssuerRef, "default"))
	if err != nil || allows(d.config.AllowedIssuers, d.issuer.Id) {
		return err
	}
	for _, ref := range d.config.AllowedIssuers {
		if allowed, err := pki.LoadIssuer(call, ref); fault.Is(err, fault.Internal) || err == nil && (allowed.Id == d.issuer.Id || pki.Replaces(call, d.issuer, allowed)) {
			return err
		}
	}
	return unauthorized("the issuer is not in allowed_issuers of config/acme")
}

// signingRole returns the role with the extended key usages that ACME may grant. A challenge proves
// control of a server, which is no reason to accept its certificate from a client.
func (d *directory) signingRole() *pki.Role {
	if d.config.AllowRoleExtKeyUsage {
		return d.role
	}
	r := *d.role
	r.PKIRole = proto.CloneOf(r.PKIRole)
	r.ServerFlag, r.ClientFlag, r.CodeSigningFlag, r.EmailProtectionFlag = new(true), new(false), false, false
	r.ExtKeyUsage, r.ExtKeyUsageOids = nil, nil
	return &r
}
