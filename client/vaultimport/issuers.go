package vaultimport

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

func (i *importer) adviseOnSSHCA(ctx context.Context, mount string) error {
	path := mount + "/config/ca"
	if theirs, err := i.from.read(ctx, path, ""); theirs == nil && !errors.Is(err, errForbidden) { // without a CA, the status is 400
		return ctx.Err()
	}
	ours, err := i.have(ctx, path)
	if ours != nil || err != nil && !refused(err) {
		return err
	}
	i.left(path, "Vault does not export CA keys: import with --snapshot, or run `conclave write %s generate_signing_key=true`, "+
		"and add its public key to the TrustedUserCAKeys and @cert-authority entries before you remove that of the source", advice.Quote(path))
	return nil
}

// sourceIssuer is a PKI issuer of the source.
type sourceIssuer struct {
	Name    string `json:"issuer_name"`
	KeyID   string `json:"key_id"`
	Default bool   `json:"is_default"`

	path        string
	certificate *x509.Certificate
}

// issuersOf returns those that have a key.
func (i *importer) issuersOf(ctx context.Context, mount string) (all []sourceIssuer, err error) {
	var listed struct {
		Info map[string]sourceIssuer `json:"key_info"`
	}
	data, err := i.from.read(ctx, mount+"/issuers", "list=true")
	if data != nil {
		err = json.Unmarshal(data, &listed)
	}
	for _, id := range slices.Sorted(maps.Keys(listed.Info)) {
		issuer := listed.Info[id]
		issuer.path = mount + "/issuer/" + id
		data, err := i.from.read(ctx, issuer.path, "")
		if err != nil {
			return nil, err
		}
		_ = json.Unmarshal(data, &issuer) // older versions list no key ID
		if issuer.certificate = certificateIn(data); issuer.certificate != nil && issuer.KeyID != "" {
			all = append(all, issuer)
		}
	}
	return all, err
}

func certificateIn(data json.RawMessage) *x509.Certificate {
	var issuer struct{ Certificate string }
	_ = json.Unmarshal(data, &issuer) // then there is no block
	c, _ := pemtext.FirstCertificate(issuer.Certificate)
	return c
}

// adviseOnIssuers lists the default issuer and the named ones until the cluster has a successor.
func (i *importer) adviseOnIssuers(ctx context.Context, mount string) error {
	issuers, err := i.issuersOf(ctx, mount)
	for _, issuer := range issuers {
		if issuer.Name == "" && !issuer.Default || time.Now().After(issuer.certificate.NotAfter) {
			continue
		}
		path := mount + "/issuer/" + cmp.Or(issuer.Name, "default")
		if ours, err := i.have(ctx, path); err != nil && !refused(err) {
			return err
		} else if ours != nil {
			continue
		}
		sign := "have its parent CA sign ca.csr into ca.pem"
		if signer := i.signerFor(ctx, issuer); signer != "" {
			sign = "`vault write -field=certificate " + signer + "/sign-intermediate csr=@ca.csr format=pem_bundle ttl=TTL > ca.pem`"
		}
		naming := ""
		if issuer.Name != "" {
			naming = fmt.Sprintf(", and with the first ID that it prints, `conclave write %s/issuer/ID issuer_name=%s`", advice.Quote(mount), advice.Quote(issuer.Name))
		}
		i.left(path, "Vault does not export CA keys: import with --snapshot, or create a new issuer that existing clients trust: "+
			"`conclave write %[1]s/intermediate/generate/internal common_name=NAME --field csr > ca.csr`, %[2]s, "+
			"`conclave write %[1]s/intermediate/set-signed certificate=@ca.pem`%[3]s; the source must serve the CRL of its own certificates until they expire", advice.Quote(mount), sign, naming)
	}
	return err
}

// signerFor returns the path of the issuer's parent, which for a root is the root itself. The path
// length of an issuing CA usually forbids another CA below it.
func (i *importer) signerFor(ctx context.Context, issuer sourceIssuer) string {
	for _, path := range slices.Sorted(maps.Keys(i.theirMounts)) {
		if i.theirMounts[path].Type != "pki" {
			continue
		}
		others, _ := i.issuersOf(ctx, strings.TrimSuffix(path, "/")) // an unreadable parent is like one outside of Vault
		for _, parent := range others {
			if !parent.certificate.MaxPathLenZero && issuer.certificate.CheckSignatureFrom(parent.certificate) == nil {
				return parent.path
			}
		}
	}
	return ""
}
