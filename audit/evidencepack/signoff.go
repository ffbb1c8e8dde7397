package evidencepack

import (
	"bytes"
	"encoding/json"
	"time"

	"github.com/conclave-secrets/conclave/audit"
)

const signOffFormat = "conclave-evidence-sign-off/1"

// SignOff is the cluster's statement that a person has signed off a pack.
type SignOff struct {
	Format         string    `json:"format"`
	Pack           string    `json:"pack"`
	ManifestSHA256 string    `json:"manifest_sha256"`
	By             string    `json:"by"`
	EntityID       string    `json:"entity_id"`
	Time           time.Time `json:"time"`
	Comment        string    `json:"comment"`
}

type signOffFile struct {
	Statement SignOff                 `json:"statement"`
	Signature audit.DocumentSignature `json:"signature"`
}

// Signed returns the file that accompanies the pack.
func (s SignOff) Signed(sign Signer) ([]byte, error) {
	s.Format = signOffFormat
	signature, err := sign(canonical(s))
	if err != nil {
		return nil, err
	}
	return canonical(signOffFile{s, *signature}), nil
}

// AddSignOff verifies a sign-off file, which must belong to the pack.
func (v *Verified) AddSignOff(keys Keys, text []byte) error {
	var f signOffFile
	if json.Unmarshal(text, &f) != nil || !bytes.Equal(canonical(f), text) || f.Statement.Format != signOffFormat {
		return invalid("not a sign-off, or one that was changed, for example in its line endings; get it again with 'conclave evidence download'")
	}
	if _, err := keys.signerOf("the sign-off", canonical(f.Statement), &f.Signature); err != nil {
		return err
	}
	if f.Statement.ManifestSHA256 != v.ManifestSHA256 {
		return invalid("the sign-off belongs to the pack %s, not to %s", f.Statement.Pack, v.ID)
	}
	v.SignOff = &f.Statement
	return nil
}
