package mount

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What Vault or OpenBao have and Conclave lacks. Whoever asks for it is told so, and does not look
// for a typing error. The test of the HTTP edge compares these lists with its table of endpoints.

// missingEngines and missingMethods are types of mounts, and so their usual paths.
var (
	missingEngines = []string{
		"ad", "alicloud", "azure", "consul", "gcp", "gcpkms", "keymgmt", "kmip", "kubernetes", "mongodbatlas", "nomad", "openldap",
		"rabbitmq", "terraform", "transform",
	}
	missingMethods = []string{"alicloud", "azure", "cf", "gcp", "github", "kerberos", "oci", "okta", "radius", "saml", "spiffe"}
)

// missingPath is a folder of endpoints, by the type of the mount and the path in it.
type missingPath struct {
	// paths are separated by spaces.
	paths string
	// why names what is to come, or says why it never will.
	why   string
	never bool
}

var missingPaths = []missingPath{
	{paths: "aws/config/rotate-root", why: "rotation of the auth method's access key; use role_arn, which needs no key"},
	{paths: "jwt/cel oidc/cel", why: "roles in CEL"},
	{paths: "pki/cel", why: "PKI roles in CEL"},
	{paths: "pki/certs/detailed", why: "details in the list of certificates; use 'conclave inventory'"},
	{paths: "identity/mfa/method/duo identity/mfa/method/okta identity/mfa/method/pingid", why: "MFA by push notification; use identity/mfa/method/totp"},
	{paths: "sys/mfa/method", why: "MFA for single paths; use identity/mfa to require it for logins"},
	{paths: "ldap/library", why: "the check-out of shared accounts; use a dynamic or static role"},
	{paths: "ldap/config/rotate-root", why: "rotation of the auth method's bindpass"},
	{paths: "identity/oidc/assignment identity/oidc/client identity/oidc/provider identity/oidc/scope", why: "the OIDC provider"},
	{paths: "sys/external-keys sys/managed-keys", why: "keys in a KMS or HSM"},
	{paths: "sys/generate-root-token", why: "this endpoint; use sys/generate-root"},
	{paths: "sys/rekey/backup", why: "backups of key shares"},
	{paths: "sys/rotate/root sys/rotation/root", why: "this endpoint; use sys/rekey"},
	{paths: "sys/in-flight-req", why: "the list of requests in progress"},
	{paths: "sys/internal/counters/activity sys/internal/counters/config", why: "client counts"},
	{paths: "sys/events", why: "event notifications; use 'conclave kv watch' to follow changes to secrets"},
	{paths: "sys/replication", why: "replication between clusters"},
	{paths: "sys/sync/associations sys/sync/destinations sys/sync/github-apps", why: "this endpoint; use 'conclave sync'"},
	{paths: "sys/workflows", why: "workflows"},

	{paths: "pki/certs/revocation-queue", why: "all clusters share one list of revocations", never: true},
	{paths: "transit/keys/+/soft-delete transit/keys/+/soft-delete-restore", why: "write disabled to the config of the key", never: true},
	{
		paths: "aws/config/certificate aws/config/certificates aws/config/tidy aws/identity-accesslist aws/identity-whitelist aws/role/+/tag " +
			"aws/roletag-blacklist aws/roletag-denylist aws/tidy",
		why: "EC2 logins; an instance logs in with the IAM role of its instance profile", never: true,
	},
	{paths: "sys/generate-recovery-token", why: "there is no recovery mode; use 'conclave operator recover' or a snapshot", never: true},
	{paths: "sys/rekey-recovery-key sys/rekey/recovery-key-backup sys/rotate/recovery sys/rotation/recovery", why: "there are no recovery keys; use sys/rekey", never: true},
	{paths: "sys/config/auditing", why: "audit records do not contain request headers", never: true},
	{paths: "sys/config/ui sys/internal/inspect sys/license", why: "it is specific to the Vault server", never: true},
	{paths: "sys/loggers sys/monitor", why: "read the server log on the node", never: true},
	{paths: "sys/plugins", why: "engines and auth methods are built in", never: true},
	{paths: "sys/policies/detailed/acl", why: "policy names are not hierarchical", never: true},
	{paths: "sys/pprof", why: "profiles can contain secrets from process memory", never: true},
	{paths: "sys/raw", why: "it would bypass policies and audit", never: true},
	{paths: "sys/storage/raft/bootstrap sys/storage/raft/join", why: "use 'conclave operator init' and 'conclave operator join' on the node", never: true},
	{paths: "sys/storage/raft/demote sys/storage/raft/promote", why: "the cluster manages its voters automatically", never: true},
}

// missing returns the error for a path without a route if Vault has one there, and otherwise nil.
// The mount is nil if there is none. Its kind is NotFound, because programs that probe for a
// feature go on after a 404 and fail at other statuses.
func missing(m *Mount, rest, path string) error {
	if m == nil {
		below, method := strings.CutPrefix(path, Auth)
		kind, _, _ := strings.Cut(below, "/")
		if what := missingType(kind, method); what != "" {
			return fault.New(fault.NotFound, "not available yet: %s; nothing is mounted at %s", what, strings.TrimSuffix(path, below)+kind)
		}
		return nil
	}
	for _, p := range missingPaths {
		for folder := range strings.FieldsSeq(p.paths) {
			switch {
			case !isBelow(m.Engine.Type+"/"+rest, folder):
			case p.never:
				return fault.New(fault.NotFound, "not available in Conclave: %s", p.why)
			default:
				return fault.New(fault.NotFound, "not available yet: %s", p.why)
			}
		}
	}
	return nil
}

// isBelow reports whether a path is a folder or lies in it. A "+" in the folder matches any
// segment.
func isBelow(path, folder string) bool {
	_, ok := (&engine.Route{Pattern: folder + "/*"}).Match(path + "/x")
	return ok
}

// missingType names an engine or auth method of Vault's that Conclave lacks, or returns "".
func missingType(kind string, method bool) string {
	switch {
	case method && slices.Contains(missingMethods, kind):
		return "the auth method " + kind
	case !method && slices.Contains(missingEngines, kind):
		return "the secrets engine " + kind
	}
	return ""
}

// noType refuses to enable a mount of a type that there is not.
func (s *Router) noType(kind string, method bool) error {
	what, types := "engine", s.Kinds.Engines
	if method {
		what, types = "auth method", s.Kinds.Methods
	}
	if later := missingType(kind, method); later != "" {
		return fault.New(fault.Invalid, "not available yet: %s; available types: %s", later, typesOf(types))
	}
	return fault.New(fault.Invalid, "unknown %s type; available types: %s", what, typesOf(types))
}
