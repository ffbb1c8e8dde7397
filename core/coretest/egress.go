package coretest

import (
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// Egress is one way in which a stored value leaves the cluster or is compared with something that
// a caller supplies.
type Egress struct {
	// What is the description in docs/reference/secret-egress.md.
	What string
	// Route triggers or configures the egress: a verb, and a pattern below the engine's type or
	// the built-in mount.
	Route string
	// Needs lists the capabilities on the route's path. It is empty if the request carries its own
	// credential, which Note then names.
	Needs string
	// Note is anything else that the caller needs.
	Note string
	// Via lists the other routes, and the jobs as "job NAME", that use what Route has configured.
	Via []string
}

// Egresses is the table of all ways. Tests check each permission against the request path, and fail
// for a route or job that opens values and is neither here nor in NoEgress. After a change, run
// go test ./server -run Reference -rewrite.
var Egresses = []Egress{
	{What: "Returns a KV v2 secret, also in a batch or a watch", Route: "read kv/data/*", Needs: "read", Note: "A share replaces the capability."},
	{What: "Returns the field names of a KV v2 secret", Route: "read kv/subkeys/*", Needs: "read"},
	{What: "Returns a KV v1 secret", Route: "read kv-v1/*", Needs: "read", Note: "A share replaces the capability."},
	{What: "Lets another user or group read a secret", Route: "write sys/sharing/*", Needs: "update", Note: "The caller must also be able to read the secret, for as long as the share is used."},
	{What: "Returns an object from the token's own cubbyhole", Route: "read cubbyhole/*", Needs: "read"},
	{What: "Returns a wrapped response", Route: "write sys/wrapping/unwrap", Note: "Requires the wrapping token."},
	{
		What: "Returns the input of a request that waits for approval, such as a new secret", Route: "read sys/approvals/+",
		Note: "Requires being the requester or one of the approvers.",
	},
	{What: "Returns the response of an approved request", Route: "write sys/approvals/+/run", Note: "Requires being the requester, with the capabilities of that request."},
	{What: "Moves a wrapped response to a new wrapping token", Route: "write sys/wrapping/rewrap", Note: "Requires the wrapping token."},
	{What: "Returns the password of a static database role", Route: "read database/static-creds/+", Needs: "read"},
	{What: "Returns new database credentials", Route: "read database/creds/+", Needs: "read"},
	{What: "Returns the password of a static LDAP role", Route: "read ldap/static-cred/+", Needs: "read"},
	{What: "Returns a new directory account", Route: "read ldap/creds/+", Needs: "read"},
	{
		What: "Sends the passwords of the LDAP engine and its accounts to the configured directory", Route: "write ldap/config", Needs: "create",
		Via: []string{"write ldap/rotate-root", "write ldap/rotate-role/+", "write ldap/static-role/+"},
	},
	{What: "Returns the access key of a static AWS role", Route: "read aws/static-creds/+", Needs: "read"},
	{
		What: "Returns new AWS credentials", Route: "read aws/creds/+", Needs: "read", Note: "So does `update`, and the same applies to `sts/`.",
		Via: []string{"write aws/creds/+", "read aws/sts/+", "write aws/sts/+"},
	},
	{
		What: "Sends signed requests or a federation token to the configured AWS endpoints", Route: "write aws/config/root", Needs: "update",
		Via: []string{"write aws/config/rotate-root", "write aws/static-roles/+", "delete aws/static-roles/+", "write aws/rotate-role/+"},
	},
	{What: "Signs an identity token for the caller", Route: "read identity/oidc/token/+", Needs: "read"},
	{What: "Signs an SSH certificate with the key of an issuer", Route: "write ssh/sign/+", Needs: "update"},
	{What: "Returns a new SSH key with its certificate", Route: "write ssh/issue/+", Needs: "update"},
	{What: "Returns a new one-time password for SSH", Route: "write ssh/creds/+", Needs: "update"},
	{What: "Compares a one-time password for SSH with those that are unused", Route: "write ssh/verify", Note: "Requires no token."},
	{
		What: "Returns an ACME EAB key that the same request generates", Route: "write pki/acme/new-eab", Needs: "update",
		Via: []string{"write pki/roles/+/acme/new-eab", "write pki/issuer/+/acme/new-eab", "write pki/issuer/+/roles/+/acme/new-eab"},
	},
	{
		What: "Verifies a MAC with an EAB key when an ACME account registers", Route: "write pki/acme/*", Note: "Requires no token.",
		Via: []string{"write pki/roles/+/acme/*", "write pki/issuer/+/acme/*", "write pki/issuer/+/roles/+/acme/*"},
	},
	{What: "Returns the plaintext of a transit ciphertext", Route: "write transit/decrypt/+", Needs: "update"},
	{What: "Returns a new data key", Route: "write transit/datakey/plaintext/+", Needs: "update"},
	{
		What: "Returns a transit key", Route: "read transit/export/+/+", Needs: "read", Note: "The key must be exportable, except for its public part.",
		Via: []string{"read transit/export/+/+/+"},
	},
	{
		What: "Returns a transit key, encrypted to an RSA key of the mount", Route: "read transit/byok-export/+/+", Needs: "read", Note: "The key must be exportable.",
		Via: []string{"read transit/byok-export/+/+/+"},
	},
	{What: "Returns all versions of a transit key", Route: "read transit/backup/+", Needs: "read", Note: "The key must be exportable and allow plaintext backups."},
	{What: "Compares a backup with the transit key of the same name", Route: "write transit/restore", Needs: "update", Via: []string{"write transit/restore/+"}},
	{What: "Returns the secret of a TOTP key that the same request generates", Route: "write totp/keys/+", Needs: "update"},
	{What: "Returns the current code of a TOTP key", Route: "read totp/code/+", Needs: "read"},
	{What: "Compares a code with those of a TOTP key", Route: "write totp/code/+", Needs: "update", Note: "Wrong codes lock the key."},
	{What: "Returns the private key of a certificate that the same request generates", Route: "write pki/issue/+", Needs: "update", Via: []string{"write pki/issuer/+/issue/+"}},
	{
		What: "Returns the key of a CA that the same request generates, if the path ends in `exported`", Route: "write pki/root/generate/+", Needs: "update",
		Note: "The same applies to `root/rotate`, `intermediate/generate`, `issuers/generate` and `keys/generate`. A stored key is never returned.", Via: []string{
			"write pki/root/rotate/+", "write pki/issuers/generate/root/+", "write pki/intermediate/generate/+", "write pki/issuers/generate/intermediate/+",
			"write pki/keys/generate/+",
		},
	},
	{
		What: "Sends the passwords of a connection and its accounts to the configured database", Route: "write database/config/+", Needs: "create",
		Via: []string{
			"job intents", "job rotations", "read database/health/+", "write database/reset/+", "write database/rotate-root/+",
			"write database/rotate-role/+", "write database/static-roles/+", "read sys/hold",
		},
	},
	{
		What: "Sends the current, new and previous values of matching secrets to a rotator webhook", Route: "write sys/rotation/policies/+", Needs: "update sudo",
		Note: "No capability on the secrets is needed. If the policy selects by labels, a caller who can change labels below its path decides which secrets match.", Via: []string{"job rotation-steps", "write sys/rotation/rotate/*"},
	},
	{
		What: "Copies KV secrets to AWS Secrets Manager, Azure Key Vault or Infisical", Route: "write sys/sync/+", Needs: "update sudo",
		Note: "The caller must also be able to read each secret whenever it is sent.", Via: []string{"job sync", "write sys/sync/+/plan"},
	},
	{What: "Sets the URL that receives the values for a rotator webhook", Route: "write sys/webhooks/+", Needs: "update sudo", Note: "No capability on the secrets is needed."},
	{
		What: "Compares the digests of reported findings with stored values and tokens", Route: "write sys/findings/report/+", Needs: "update",
		Note: "The reporter gets no result. A match is shown only to callers who may read that secret or have `sudo` on `sys/findings`, and to their webhooks.", Via: []string{"job findings"},
	},
	{What: "Returns an encrypted snapshot", Route: "read sys/snapshot/save", Needs: "read sudo", Note: "As in Vault, `read` on `sys/storage/raft/snapshot` also suffices, without `sudo`. Decrypting a snapshot elsewhere requires key shares."},
	{What: "Writes encrypted snapshots to a directory, or to a bucket with requests that the stored access key signs", Route: "write sys/snapshots/schedule", Needs: "update sudo", Via: []string{"job backup"}},
	{What: "Returns a download URL for a snapshot in the bucket", Route: "read sys/snapshot/fetch", Needs: "read sudo"},
	{
		What: "Pairs a follower cluster, which receives the replicated records and the keyring", Route: "write sys/dr/token", Needs: "update sudo",
		Note: "Also requires key shares if the cluster requires consent for pairing.", Via: []string{"job replication"},
	},
	{What: "Compares a snapshot with the live secrets", Route: "write sys/snapshot/verify", Needs: "update sudo"},
	{What: "Compares a snapshot with the live secrets, and restores the differences", Route: "write sys/snapshot/restore", Needs: "update sudo"},
	{What: "Hashes a guess for comparison with the values in the audit log", Route: "write sys/audit-hash/*", Needs: "update", Note: "Useful only with access to the audit log."},
	{
		What: "Sends the audit log, with its keyed hashes, and the sink's own credentials to a receiver", Route: "write sys/audit-sinks/+", Needs: "update sudo",
		Note: "`sys/audit/*` does the same for Vault's audit devices.", Via: []string{"write sys/audit/*", "write sys/audit-sinks/+/test"},
	},
	{What: "Returns an AppRole role ID", Route: "read auth/approle/role/+/role-id", Needs: "read"},
	{What: "Returns the AppRole role ID of an app", Route: "read sys/apps/+/+/+", Needs: "read", Via: []string{"write sys/apps/+/+/+"}},
	{What: "Compares a secret ID with those of a role", Route: "write auth/approle/role/+/secret-id/lookup", Needs: "update", Via: []string{"write auth/approle/role/+/secret-id/destroy"}},
	{What: "Compares a role ID and secret ID at login", Route: "write auth/approle/login", Note: "Requires no token."},
	{
		What: "Compares a password and one-time code at login", Route: "write auth/userpass/login/+", Note: "Requires no token.",
		Via: []string{"write auth/userpass/password/+"},
	},
	{What: "Returns the secret and the recovery codes of a new second factor", Route: "write auth/userpass/totp/+", Note: "Requires the user's password."},
	{
		What: "Returns the secret of a new MFA enrollment", Route: "write identity/mfa/method/totp/admin-generate", Needs: "update",
		Note: "`generate` and `self-enroll` do the same for the caller.", Via: []string{"write identity/mfa/method/totp/generate", "write identity/mfa/method/totp/self-enroll"},
	},
	{What: "Compares a passcode with those of an MFA enrollment", Route: "write sys/mfa/validate", Note: "Requires the request ID of a login."},
	{What: "Sends the search account's and the users' passwords to the configured directory", Route: "write auth/ldap/config", Needs: "update", Via: []string{"write auth/ldap/login/+"}},
	{What: "Sends the reviewer token to the configured Kubernetes API", Route: "write auth/kubernetes/config", Needs: "update", Via: []string{"write auth/kubernetes/login"}},
	{What: "Sends the client secret to the configured identity provider, as does the jwt method", Route: "write auth/oidc/config", Needs: "update", Via: []string{"write auth/oidc/oidc/callback"}},
}

// NoEgress lists, by reason, the routes and jobs that may decrypt a record with a value in it, but
// neither disclose nor compare the value. Every other route of a secrets engine belongs here.
var NoEgress = map[string][]string{
	"uses only the settings that are stored with an AWS key": {
		"read aws/config/root", "read aws/config/lease", "write aws/config/lease", "read aws/static-roles/+", "list aws/static-roles",
		"write aws/roles/+", "read aws/roles/+", "delete aws/roles/+", "list aws/roles",
	},
	"uses only the settings, public keys and nonce key of ACME": {
		"read pki/config/acme", "write pki/config/acme", "list pki/eab", "delete pki/eab/+",
		"list pki/acme/mgmt/account/keyid", "read pki/acme/mgmt/account/keyid/+", "write pki/acme/mgmt/account/keyid/+",
		"read pki/acme/*", "read pki/roles/+/acme/*", "read pki/issuer/+/acme/*", "read pki/issuer/+/roles/+/acme/*",
	},
	"signs with the key of a CA, or reads its public part": {
		"write pki/sign/+", "write pki/sign-verbatim", "write pki/sign-verbatim/+", "write pki/issuer/+/sign/+", "write pki/issuer/+/sign-verbatim",
		"write pki/issuer/+/sign-verbatim/+", "write pki/intermediate/cross-sign", "write pki/root/sign-intermediate", "write pki/root/sign-self-issued",
		"write pki/issuer/+/sign-intermediate", "write pki/issuer/+/sign-self-issued", "write pki/issuer/+/resign-crls",
		"write pki/issuer/+/sign-revocation-list", "write pki/ocsp", "write pki/key/+", "read pki/ocsp/*", "read pki/key/+", "read pki/cert/+",
		"read pki/crl", "read pki/crl/pem", "read pki/crl/delta", "read pki/crl/delta/pem", "read pki/issuer/+/crl", "read pki/issuer/+/crl/der",
		"read pki/issuer/+/crl/pem", "read pki/issuer/+/crl/delta", "read pki/issuer/+/crl/delta/der", "read pki/issuer/+/crl/delta/pem",
	},
	"stores or deletes the key of a CA, or uses only certificates and settings": {
		"write pki/config/ca", "write pki/issuers/import/bundle", "write pki/issuers/import/cert", "write pki/intermediate/set-signed",
		"write pki/keys/import", "write pki/roles/+", "write pki/issuer/+", "write pki/issuer/+/revoke", "write pki/root/replace", "write pki/revoke",
		"write pki/revoke-with-key", "write pki/crl/rotate", "write pki/crl/rotate-delta", "write pki/tidy", "write pki/tidy-cancel",
		"write pki/config/issuers", "write pki/config/keys", "write pki/config/urls", "write pki/config/cluster", "write pki/config/crl",
		"write pki/config/auto-tidy", "read pki/roles/+", "read pki/issuer/+", "read pki/issuer/+/der", "read pki/issuer/+/pem", "read pki/issuer/+/json",
		"read pki/ca", "read pki/ca/pem", "read pki/ca_chain", "read pki/cert/+/raw", "read pki/cert/+/raw/pem", "read pki/tidy-status",
		"read pki/config/issuers", "read pki/config/keys", "read pki/config/urls", "read pki/config/cluster", "read pki/config/crl",
		"read pki/config/auto-tidy", "patch pki/roles/+", "patch pki/issuer/+", "delete pki/roles/+", "delete pki/issuer/+", "delete pki/key/+",
		"delete pki/root", "list pki/roles", "list pki/issuers", "list pki/keys", "list pki/certs", "list pki/certs/revoked",
	},
	"replaces or deletes the value": {
		"write kv/data/*", "patch kv/data/*", "delete kv/data/*", "write kv/delete/*", "write kv/undelete/*", "write kv/destroy/*", "write kv/history/*", "delete kv/metadata/*",
		"write kv-v1/*", "delete kv-v1/*", "write cubbyhole/*", "delete cubbyhole/*", "delete database/config/+", "delete database/static-roles/+", "delete totp/keys/+",
	},
	"uses the metadata that is stored with the value": {
		"read kv/metadata/*", "write kv/metadata/*", "patch kv/metadata/*", "list kv/detailed-metadata/*", "scan kv/detailed-metadata/*",
		"read database/config/+", "read database/static-roles/+", "read totp/keys/+",
		"read sys/rotation/report", "read sys/rotation/why/*", "read sys/rotation/impact/*", "write sys/rotation/pause/*",
		"write sys/rotation/approve/*", "write sys/rotation/exceptions/*", "delete sys/rotation/exceptions/*",
		"read sys/search", "read sys/inventory", "write sys/inventory/dismiss/*", "write sys/rotation/cancel/*", "write sys/rotation/policies/+/preview", "read sys/breakglass/plan",
		"write sys/breakglass/orders", "write sys/breakglass/orders/+/approve", "read sys/breakglass/drills",
		"read sys/checklist", "job checklist", "read sys/access/who/*", "read sys/access/what", "read sys/access/crossings",
		"write sys/access/exceptions", "write sys/access/reviews", "write sys/access/reviews/+/sign-off",
		"write sys/evidence/packs", "job evidence",
		"job deletions", "job rotation-policies", "job breakglass",
	},
	"manages the LDAP engine's configuration and roles, and returns no password": {
		"read ldap/config", "delete ldap/config", "read ldap/static-role/+", "delete ldap/static-role/+", "list ldap/static-role",
		"write ldap/role/+", "read ldap/role/+", "delete ldap/role/+", "list ldap/role",
	},
	"manages SSH issuers, roles and certificates, and returns only public keys": {
		"write ssh/config/ca", "read ssh/config/ca", "delete ssh/config/ca", "write ssh/issuers/import", "write ssh/issuers/import/+", "list ssh/issuers",
		"read ssh/issuer/+", "delete ssh/issuer/+", "write ssh/issuer/+/revoke", "read ssh/issuer/+/public_key", "read ssh/config/issuers", "write ssh/config/issuers",
		"read ssh/public_key", "read ssh/public_keys", "read ssh/krl", "write ssh/revoke", "read ssh/cert/+", "list ssh/certs", "delete ssh/tidy/dynamic-keys",
		"write ssh/roles/+", "read ssh/roles/+", "delete ssh/roles/+", "list ssh/roles",
		"write ssh/lookup", "write ssh/config/zeroaddress", "read ssh/config/zeroaddress", "delete ssh/config/zeroaddress",
	},
	"computes with a transit key, and returns neither the key nor a plaintext": {
		"write transit/encrypt/+", "write transit/rewrap/+", "write transit/datakey/wrapped/+", "write transit/sign/+", "write transit/sign/+/+", "write transit/verify/+",
		"write transit/verify/+/+", "write transit/hmac/+", "write transit/hmac/+/+", "write transit/keys/+/csr", "read transit/wrapping_key",
	},
	"manages a transit key, and returns at most its public part": {
		"write transit/keys/+", "read transit/keys/+", "delete transit/keys/+", "write transit/keys/+/config", "write transit/keys/+/rotate", "write transit/keys/+/trim",
		"write transit/keys/+/undelete", "read transit/keys/+/usage", "write transit/keys/+/set-certificate", "write transit/keys/+/import", "write transit/keys/+/import_version",
		"job unsaved-keys",
	},
	"uses only names, indexes and settings": {
		"list transit/keys", "list transit/deleted", "read transit/deleted/+", "list transit/receipts", "read transit/receipts/+", "delete transit/receipts/+",
		"read transit/config/keys", "write transit/config/keys", "read transit/cache-config", "write transit/cache-config",
		"write transit/hash", "write transit/hash/+", "write transit/random", "write transit/random/+", "write transit/random/+/+",
		"list kv/metadata/*", "scan kv/metadata/*", "list kv/search/*", "read kv/config", "write kv/config", "list kv-v1/*", "scan kv-v1/*",
		"list database/config", "list database/roles", "list database/static-roles", "read database/roles/+", "write database/roles/+", "delete database/roles/+", "list totp/keys",
	},
}

// ListIt tells the author of a new route or job what to do.
const ListIt = "add it to Egresses or NoEgress in core/coretest/egress.go"

// IsEgress reports whether a route or job is part of a way in Egresses.
func IsEgress(name string) bool {
	return slices.ContainsFunc(Egresses, func(e Egress) bool { return e.Route == name || slices.Contains(e.Via, name) })
}

// IsListed reports whether a route or job may open values.
func IsListed(name string) bool {
	for _, names := range NoEgress {
		if slices.Contains(names, name) {
			return true
		}
	}
	return IsEgress(name)
}

// RouteName returns the name by which the tables list a route.
func RouteName(mount string, r *engine.Route) string {
	return string(r.Verb) + " " + strings.TrimSuffix(mount, "/") + "/" + r.Pattern
}

var wildcard = regexp.MustCompile(`[*+]`)

// Fill replaces the wildcards of a pattern.
func Fill(pattern, with string) string { return wildcard.ReplaceAllLiteralString(pattern, with) }
