package ssh

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func formatSerial(serial uint64) string { return fmt.Sprintf("%016x", serial) }

// parseSerial takes hexadecimal, or the longer decimal form of sshd and ssh-keygen.
func parseSerial(text string) (uint64, error) {
	digits, base := strings.ReplaceAll(strings.TrimPrefix(text, "0x"), ":", ""), 16
	if len(digits) > 16 {
		base = 10
	}
	serial, err := strconv.ParseUint(digits, base, 64)
	if err != nil || serial == 0 {
		return 0, invalid("a serial number must have up to 16 hexadecimal digits, or be in decimal as sshd logs it, and cannot be 0")
	}
	return serial, nil
}

// storeCertificate puts the names of the holder into the index, one on each line, so that a search
// opens no record.
func storeCertificate(tx engine.Tx, c *engine.Issued, cert *ssh.Certificate) error {
	h := &c.Holder
	x := engine.Index{Expires: c.Expires.Unix(), Description: strings.Join([]string{h.Name, h.Alias, h.EntityName, h.Entity}, "\n")}
	record := &peerv1.SSHCertificateRecord{Certificate: cert.Marshal(), Role: c.Role, IssuerId: c.Issuer, Holder: c.Holder.Encode()}
	return engine.StoreIndexed(tx, c.Name, record, x.DeletedAt(c.Expires.Add(skew)))
}

// unexpired yields the serials and expirations of the stored certificates of a holder, or of all.
func unexpired(call *engine.Call, holder, after string) iter.Seq2[string, time.Time] {
	return func(yield func(string, time.Time) bool) {
		for serial, x := range engine.Below(call.Tx, "cert", after) {
			matches := holder == "" || slices.Contains(strings.Split(x.Description, "\n"), holder)
			if matches && x.Expires > engine.VerifiedTime(call.Tx, call.Now).Unix() && !yield(serial, time.Unix(x.Expires, 0)) {
				return
			}
		}
	}
}

// stored is a stored certificate.
type stored struct {
	*engine.Issued
	cert    *ssh.Certificate
	revoked bool
}

// loadCertificate returns nil for a serial, in canonical form, that is not stored.
func loadCertificate(tx engine.Tx, serial string) (*stored, error) {
	r, ok, err := engine.Load(tx, certPrefix+serial, new(peerv1.SSHCertificateRecord))
	if err != nil || !ok {
		return nil, err
	}
	key, err := ssh.ParsePublicKey(r.Certificate)
	cert, ok := key.(*ssh.Certificate)
	if !ok {
		return nil, corrupt(errors.Join(err, errors.New("not a certificate")), "certificate")
	}
	s := &stored{cert: cert, Issued: &engine.Issued{
		Name: certPrefix + serial, Serial: serial, Role: r.Role, Issuer: r.IssuerId, Names: cert.ValidPrincipals,
		Holder: engine.DecodeHolder(r.Holder), Expires: time.Unix(int64(cert.ValidBefore), 0),
	}}
	if _, s.revoked, err = tx.Get(revokedPrefix + serial); err == nil && !s.revoked {
		s.revoked, err = keyIsRevoked(tx, cert.SignatureKey.Marshal())
	}
	return s, err
}

func (s *stored) describe() *conclavev1.SSHCertificate {
	out := &conclavev1.SSHCertificate{
		SerialNumber: s.Serial, CertType: "user", ValidPrincipals: s.Names, Role: s.Role, IssuerId: s.Issuer, Holder: s.Holder.Name,
		Expires: timestamppb.New(s.Expires), Revoked: s.revoked,
	}
	if s.cert.CertType == ssh.HostCert {
		out.CertType = "host"
	}
	return out
}

func readCertificate(_ context.Context, call *engine.Call, _ *nothing) (*conclavev1.SSHCertificate, error) {
	serial, err := parseSerial(call.Path)
	if err != nil {
		return nil, err
	}
	s, err := loadCertificate(call.Tx, formatSerial(serial))
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, fault.New(fault.NotFound, "no stored certificate has this serial number: it has expired, or its role has no_store")
	}
	if !s.revoked && call.RevocationHold() != nil {
		call.Warn("The certificate may be revoked, because the mount may have lost revocations; see 'conclave operator revocations list'")
	}
	out := s.describe()
	out.SignedKey = new(string(ssh.MarshalAuthorizedKey(s.cert)))
	return out, nil
}

func listCertificates(_ context.Context, call *engine.Call, in *conclavev1.SSHCertificatesRequest) (*conclavev1.SSHCertificateList, error) {
	out := &conclavev1.SSHCertificateList{KeyInfo: map[string]*conclavev1.SSHCertificate{}}
	for serial := range unexpired(call, in.Holder, in.After) {
		if in.Limit > 0 && int64(len(out.Keys)) == in.Limit {
			out.NextAfter = new(out.Keys[in.Limit-1])
			break
		}
		s, err := loadCertificate(call.Tx, serial)
		if err != nil {
			return nil, err
		}
		out.Keys, out.KeyInfo[serial] = append(out.Keys, serial), s.describe()
	}
	return out, nil
}
