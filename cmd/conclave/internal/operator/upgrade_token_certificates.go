package operator

import (
	"context"
	"encoding/hex"
	"math/big"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// This file reads the revoked certificates for upgrade_tokens.go.

// knownRevocations are those of a namespace's PKI mounts, and of the CRLs of its cert methods.
// Serial numbers are decimal, as in a token's metadata.
type knownRevocations struct {
	serials map[string]bool
	// cas says by key ID whether all certificates of a CA are revoked.
	cas map[string]bool
	// listed are the serial numbers by the path of the auth method.
	listed map[string]map[string]struct{}
}

func (s *tokenSearch) isRevoked(ctx context.Context, method string, metadata map[string]string) (bool, error) {
	if s.revocations == nil {
		known := &knownRevocations{map[string]bool{}, map[string]bool{}, map[string]map[string]struct{}{}}
		if err := s.readRevocations(ctx, known); err != nil {
			return false, err
		}
		s.revocations = known
	}
	serial, keyID := metadata["serial_number"], strings.ReplaceAll(metadata["authority_key_id"], ":", "")
	_, isListed := s.revocations.listed[method][serial]
	return isListed || s.revocations.serials[serial] || s.revocations.cas[keyID], nil
}

func (s *tokenSearch) readRevocations(ctx context.Context, known *knownRevocations) error {
	mounts, err := s.cluster.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest))
	for _, m := range mounts.GetMounts() {
		if err == nil && m.Type == "pki" {
			err = s.readPKI(ctx, strings.TrimSuffix(m.Path, "/"), known)
		}
	}
	for path, m := range s.methods {
		if err == nil && m.Type == "cert" {
			known.listed["auth/"+path], err = s.readCRLs(ctx, "auth/"+path+"crls")
		}
	}
	return err
}

func (s *tokenSearch) readPKI(ctx context.Context, mount string, known *knownRevocations) error {
	serials, err := s.list(ctx, mount+"/certs/revoked")
	if err != nil {
		return err
	}
	for _, text := range serials {
		if n, ok := new(big.Int).SetString(strings.ReplaceAll(text, ":", ""), 16); ok {
			known.serials[n.String()] = true
		}
	}
	ids, err := s.list(ctx, mount+"/issuers")
	for _, id := range ids {
		var issuer struct {
			Certificate string
			Revoked     bool
		}
		if err := cli.Request(ctx, s.cluster, "read", mount+"/issuer/"+id, nil, &issuer); err != nil {
			return err
		}
		certificates, err := ca.ParseCertificates([]byte(issuer.Certificate))
		if err != nil {
			return err
		}
		for _, c := range certificates {
			keyID := hex.EncodeToString(c.SubjectKeyId)
			others, seen := known.cas[keyID]
			known.cas[keyID] = (others || !seen) && (issuer.Revoked || known.serials[c.SerialNumber.String()])
		}
	}
	return err
}

func (s *tokenSearch) readCRLs(ctx context.Context, path string) (map[string]struct{}, error) {
	names, err := s.list(ctx, path)
	all := map[string]struct{}{}
	for _, name := range names {
		crl := struct{ Serials map[string]struct{} }{all} // decoding adds to the map
		if err := cli.Request(ctx, s.cluster, "read", path+"/"+name, nil, &crl); err != nil {
			return nil, err
		}
	}
	return all, err
}
