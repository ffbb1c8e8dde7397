package client

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// VerifyReceipt checks the receipt of a deleted namespace, as the cluster gave it in JSON, and
// returns what it says. The authorities are those that the caller trusts, in PEM; without any, the
// receipt is only known to be whole and signed by the authority that it names itself.
func VerifyReceipt(receipt []byte, authorities PEM) (*conclavev1.DestructionReceipt_Statement, error) {
	statement, err := verifyReceipt(receipt, authorities)
	if err == nil && statement.GetNamespaceId() == "" {
		return nil, invalid("invalid receipt: the signed statement is not about a namespace")
	}
	return statement, err
}

// VerifyKeyReceipt is VerifyReceipt for the receipt of a destroyed transit key.
func VerifyKeyReceipt(receipt []byte, authorities PEM) (*conclavev1.DestructionReceipt_Statement, error) {
	statement, err := verifyReceipt(receipt, authorities)
	if err == nil && statement.GetKey().GetId() == "" {
		return nil, invalid("invalid receipt: the signed statement is not about a transit key")
	}
	return statement, err
}

// verifyReceipt returns a nil statement if the CA has signed something else.
func verifyReceipt(receipt []byte, authorities PEM) (*conclavev1.DestructionReceipt_Statement, error) {
	var r attestation
	if json.Unmarshal(receipt, &r) != nil {
		return nil, invalid("invalid receipt: it is not in the form that the cluster issued")
	}
	if err := r.verify("receipt", authorities); err != nil {
		return nil, err
	}
	statement := new(conclavev1.DestructionReceipt_Statement)
	if proto.Unmarshal(r.Statement, statement) != nil {
		return nil, nil
	}
	return statement, nil
}

// attestation is a statement that the authority of a cluster has signed.
type attestation struct {
	Statement []byte   `json:"statement"`
	Signature []byte   `json:"signature"`
	Authority []byte   `json:"authority"`
	Proofs    [][]byte `json:"proofs"`
}

func (r attestation) verify(what string, authorities PEM) error {
	authority, err := x509.ParseCertificate(r.Authority)
	if err != nil {
		return invalid("the %s contains no valid CA certificate", what)
	}
	key, ok := authority.PublicKey.(*ecdsa.PublicKey)
	digest := sha256.Sum256(r.Statement)
	if !ok || !ecdsa.VerifyASN1(key, digest[:], r.Signature) {
		return invalid("the %s is not signed by the CA that it names: it was altered", what)
	}
	if len(authorities) > 0 && !trusts(authorities, authority, r.Proofs) {
		return invalid("the %s is signed by the CA of another cluster, or by an earlier CA than the ones that you trust", what)
	}
	return nil
}

func trusts(authorities PEM, authority *x509.Certificate, proofs [][]byte) bool {
	known, err := ca.ParseCertificates(authorities)
	if err != nil {
		return false
	}
	chain, err := x509.ParseCertificates(slices.Concat(proofs...))
	return err == nil && ca.NewTrust(known...).Follows(authority, chain, ca.Made(authority))
}
