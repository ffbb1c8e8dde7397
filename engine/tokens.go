package engine

// Tokens give a mount access to the cluster's identity tokens. Core implements it.
type Tokens interface {
	// Federated returns the issuer and subject of the mount's own tokens. A qualifier that is not
	// empty becomes part of the subject.
	Federated(call *Call, qualifier string) (issuer, subject string, err error)
	// Sign returns such a token.
	Sign(call *Call, qualifier, audience string) (string, error)
	// IsOwn reports whether a JWT with this issuer and key ID is from any namespace of the cluster.
	IsOwn(call *Call, issuer, keyID string) (bool, error)
}
