package engine

// The records of a mount from which the value of Siblings.Shared can be built.
const (
	IssuerCatalog = Private + "catalog"
	IssuerPrefix  = "issuer/"
)

// The further records of a mount that decide whether a certificate is revoked.
const (
	RevokedPrefix = Private + "revoked/"
	// TrustEdition changes with the roles and revocation lists of an auth method.
	TrustEdition = Private + "edition"
)

// Siblings connects the mounts of a namespace that issue X.509 certificates. Core implements it.
type Siblings interface {
	// Self returns the ID of the calling mount.
	Self() string
	// Shared returns a value that is built from all these mounts, without buffered changes. A node
	// keeps it until a mount, an IssuerCatalog or a record below IssuerPrefix changes.
	Shared(call *Call, build func([]Sibling) any) (any, error)
}

// Sibling is one of the mounts of Siblings.
type Sibling struct {
	ID, Path string
	// Read returns a call to the mount in the state of another call. Its reads are not guarded, and
	// its writes are discarded.
	Read func(*Call) *Call
	// Plan has core call the mount's Engine.Due after another call commits. Only Due may use it.
	Plan func(call *Call, what string)
}
