package audit

import (
	"crypto/ed25519"

	"github.com/cloudflare/circl/sign/mldsa/mldsa65"
)

// documentOrigin precedes what SignDocument signs, so that a document is never a valid checkpoint.
const documentOrigin = "conclave-document/1\n"

// DocumentSignature is a cluster's signature of something other than a checkpoint, such as the
// manifest of an evidence pack.
type DocumentSignature struct {
	// Key is the ID of the signing key.
	Key     string `json:"key"`
	Ed25519 []byte `json:"ed25519"`
	MLDSA65 []byte `json:"ml_dsa_65"`
}

// SignDocument signs a document with the key that signs a cluster's checkpoints.
func SignDocument(seed *[SeedSize]byte, document []byte) (*DocumentSignature, error) {
	classical, postQuantum, public := expand(seed)
	defer func() { clear(classical); *postQuantum = mldsa65.PrivateKey{} }()
	text := append([]byte(documentOrigin), document...)
	s := &DocumentSignature{(&PublicKey{Key: public}).ID(), ed25519.Sign(classical, text), make([]byte, mldsa65.SignatureSize)}
	return s, mldsa65.SignTo(postQuantum, text, signatureContext, true, s.MLDSA65)
}

// SignedDocument reports whether the key has made both signatures of a document.
func (k *PublicKey) SignedDocument(document []byte, s *DocumentSignature) bool {
	return s.Key == k.ID() && k.verifies(append([]byte(documentOrigin), document...), s.Ed25519, s.MLDSA65)
}

// SignedWithEd25519 is SignedDocument where there is no room for the ML-DSA signature.
func (k *PublicKey) SignedWithEd25519(document, signature []byte) bool {
	return len(k.Key) > ed25519.PublicKeySize && ed25519.Verify(k.Key[:ed25519.PublicKeySize], append([]byte(documentOrigin), document...), signature)
}
