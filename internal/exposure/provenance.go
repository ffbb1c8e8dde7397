package exposure

import "time"

// Provenance says how a version was written.
type Provenance struct {
	Created time.Time
	// Rotated is set if a rotation wrote the version, and Generated if that rotation told no
	// issuer. No client can set either.
	Rotated, Generated bool
}

// Observer is a transaction that learns the provenance of each version when the KV engine lists the
// stored values of a secret.
type Observer interface {
	ObserveVersion(number uint32, p Provenance)
}
