// Package exposure names the custom metadata of a KV secret whose value came from a plaintext file.
package exposure

const (
	// IssuedBy is Elsewhere if another system accepts the value, so that a new version revokes
	// nothing.
	IssuedBy  = "issued_by"
	Elsewhere = "elsewhere"
	// Exposed is an RFC 3339 time. The values that were stored until then were in plaintext.
	Exposed = "exposed"
	// RetiredVersion is the version up to which the issuer rejects all values.
	RetiredVersion = "retired_version"
	// RejectedBy is a JSON list of the accounts to which RetiredVersion applies.
	RejectedBy = "rejected_by"
	// ReplaceBy is an RFC 3339 time in UTC. If the secret expires then, a new value clears the
	// expiration.
	ReplaceBy = "replace_by"
)
