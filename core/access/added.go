package access

import (
	"path"
	"slices"
	"strings"
)

// vaultSystem are the first segments of Vault's paths below sys/. The list names those of Vault, so
// that a new feature is closed to imported wildcards by default.
var vaultSystem = strings.Fields(`audit audit-hash auth capabilities capabilities-accessor capabilities-self config control-group
	generate-root ha-status host-info internal key-status leader leases locked-users metrics mfa mounts namespaces plugins policies policy
	quotas rekey remount renew replication revoke revoke-force revoke-prefix rotate seal step-down storage tools version-history wrapping`)

// addedPaths begin the other paths that Vault lacks, and that return or restore data. The first
// segment is the type of the mount. KV lists are filtered instead; see Listing.
var addedPaths = strings.Fields(`sys/policies/detailed sys/policies/history sys/policies/paths sys/policies/unused sys/policies/what-if
	sys/policies/why sys/leases/top sys/quotas/top identity/oidc/issue database/health ldap/accounts pki/issuer/*/rotation
	ssh/cert ssh/certs ssh/revoke transit/deleted transit/keys/*/undelete transit/keys/*/usage transit/receipts`)

// AddedSegment returns policy.Question.Added for a path in a mount of some type.
func AddedSegment(mountType, inside string) string {
	segments := strings.Split(mountType+"/"+inside, "/")
	switch {
	case inside == "inventory", inside == "rotation/report": // they authorize each entry
		return ""
	case mountType == "sys" && !slices.Contains(vaultSystem, segments[1]):
		return segments[1]
	}
	for _, added := range addedPaths {
		if n := strings.Count(added, "/") + 1; strings.HasPrefix(added, mountType) && n <= len(segments) {
			if ok, _ := path.Match(added, strings.Join(segments[:n], "/")); ok { // the patterns are valid
				return segments[n-1]
			}
		}
	}
	return ""
}
