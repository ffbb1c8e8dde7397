package authority

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) issueCertificate(ctx context.Context, call *engine.Call, in *conclavev1.IssueCertificateRequest) (*conclavev1.IssueCertificateResponse, error) {
	if err := engine.CheckName("the name of a certificate", in.Name); err != nil {
		return nil, err
	}
	if err := access.CheckPolicies(in.Policies); err != nil {
		return nil, err
	}
	if slices.Contains(in.Policies, access.Root) {
		return nil, fault.New(fault.Invalid, "a certificate cannot have the root policy; an operator certificate without policies has full access")
	}
	role := ca.Client
	switch in.Role {
	case conclavev1.Role_ROLE_CLIENT:
		if err := checkGrants(in.Grants); err != nil {
			return nil, err
		}
	case conclavev1.Role_ROLE_OPERATOR:
		if role = ca.Operator; len(in.Grants) > 0 {
			return nil, fault.New(fault.Invalid, "only client certificates can have grants; an operator has full access")
		}
		if len(in.Policies) == 0 && !access.CallerOf(ctx).IsRoot() {
			return nil, fault.New(fault.Denied, "only a caller with full access can issue an unrestricted operator certificate; specify policies for the certificate")
		}
	default:
		return nil, fault.New(fault.Invalid, "the certificate must be for a client or an operator; nodes receive theirs when they join")
	}
	life, err := engine.TTL(in.TtlSeconds, 30*24*time.Hour, 366*24*time.Hour)
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	a, err := s.Load(tx)
	if err != nil {
		return nil, err
	}
	der, record, err := Issue(a, in, role, call.Now, life)
	if err != nil {
		return nil, err
	}
	what := "issued a client certificate for " + in.Name
	if role == ca.Operator {
		what = "issued an operator certificate for " + in.Name
	}
	if len(in.Policies) > 0 {
		what += ", with the policies " + strings.Join(in.Policies, ", ")
	}
	call.DescribeChange("%s, serial number %s", what, record.Serial)
	record.Creators = access.CallerOf(ctx).Lineage()
	if record.EntityId, err = entityToBind(tx, access.CallerOf(ctx), in); err != nil {
		return nil, err
	}
	var index access.CertificateIndex
	if by := access.CallerOf(ctx); access.IsCertificate(by.Record) && by.Name == in.Name {
		index.FirstSerial = access.FirstSerial(by.Record, tx.View.Index(by.Record))
	}
	if err := state.WriteIndexed(tx, CertificatePath(record.Serial, record.Fingerprint), record, index.Encode(record.Expires.Seconds)); err != nil {
		return nil, err
	}
	return &conclavev1.IssueCertificateResponse{
		Certificate: der, Ca: a.Certificate(), Serial: record.Serial, Expires: record.Expires,
	}, nil
}

// entityToBind returns the ID of a new certificate's entity, or "". A renewal keeps the binding.
func entityToBind(tx *state.Tx, by *access.Caller, in *conclavev1.IssueCertificateRequest) (string, error) {
	switch {
	case in.Entity == "" && access.IsCertificate(by.Record) && by.Name == in.Name && by.Entity != nil:
		return by.Entity.ID, nil
	case in.Entity == "":
		return "", nil
	}
	id, err := identity.IDOf(tx, in.Entity)
	if err == nil && id == "" {
		err = fault.New(fault.Invalid, "there is no such entity; create it with 'conclave write identity/entity name=NAME'")
	}
	return id, err
}

// Issue signs the certificate of an operator or client, and returns the record of it.
func Issue(a *ca.Authority, in *conclavev1.IssueCertificateRequest, role ca.Role, now time.Time, life time.Duration) ([]byte, *conclavev1.Certificate, error) {
	return Renew(a, in, role, now, life, "")
}

// Renew is Issue for a certificate that renews the one with a serial number, unless that is empty.
func Renew(a *ca.Authority, in *conclavev1.IssueCertificateRequest, role ca.Role, now time.Time, life time.Duration, renews string) ([]byte, *conclavev1.Certificate, error) {
	der, serial, err := a.Issue(in.CertificateRequest, ca.Terms{
		Subject: ca.Subject{Cluster: a.Cluster(), Role: role, Name: in.Name}, Now: now, TTL: life, Renews: renews,
	})
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, err
	}
	fingerprint, key := sha256.Sum256(der), sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return der, &conclavev1.Certificate{
		Serial: serial, Name: in.Name, Role: in.Role, Grants: in.Grants, Policies: in.Policies, Fingerprint: fingerprint[:],
		Issued: timestamppb.New(now), Expires: timestamppb.New(now.Add(life)), Authority: a.Serial(), PublicKeySha256: key[:],
	}, nil
}

var capabilities = []string{string(engine.Read), string(engine.List), string(engine.Write), string(engine.Patch), string(engine.Delete)}

func checkGrants(grants []*conclavev1.Grant) error {
	if len(grants) > 100 {
		return fault.New(fault.Invalid, "a certificate can have at most 100 grants")
	}
	for _, g := range grants {
		path, star := strings.CutSuffix(g.Path, "*")
		if star {
			path = strings.TrimSuffix(path, "/")
		}
		if err := engine.CheckPath(path); err != nil && g.Path != "*" {
			return fault.Wrap(err, fault.Invalid, "the path of a grant is invalid: %s", err)
		}
		if strings.Contains(path, "*") {
			return fault.New(fault.Invalid, `"*" is allowed only at the end of a grant path; use "+" to match one path segment`)
		}
		if len(g.Capabilities) == 0 {
			return fault.New(fault.Invalid, "a grant must list its capabilities: %s", strings.Join(capabilities, ", "))
		}
		for _, capability := range g.Capabilities {
			if !slices.Contains(capabilities, capability) {
				return fault.New(fault.Invalid, "the capabilities of a grant must be one or more of %s", strings.Join(capabilities, ", "))
			}
		}
	}
	if _, err := access.OfGrants(grants); err != nil {
		return fault.Wrap(err, fault.Invalid, "the path of a grant is not a valid policy path")
	}
	return nil
}

func (s *Store) listCertificates(_ context.Context, call *engine.Call, in *conclavev1.ListCertificatesRequest) (*conclavev1.ListCertificatesResponse, error) {
	v := state.Whole(call.Tx).View
	all, err := s.Certificates(v, state.VerifiedTime(v, call.Now))
	all, next := engine.Page(all, in.After, in.Limit, (*conclavev1.Certificate).GetSerial)
	return &conclavev1.ListCertificatesResponse{Certificates: all, NextAfter: next}, err
}

// Certificates are those of operators and clients that have not expired.
func (s *Store) Certificates(v *state.View, now time.Time) (all []*conclavev1.Certificate, err error) {
	tx := v.Begin(false)
	for path, index := range v.Scan(access.CertificatesPrefix, "") {
		if index.Expires <= now.Unix() {
			continue
		}
		cert, err := state.Read(tx, path, new(conclavev1.Certificate))
		if err != nil {
			return nil, err
		}
		all = append(all, cert)
	}
	return all, nil
}

func (s *Store) revokeCertificate(_ context.Context, call *engine.Call, _ *conclavev1.RevokeCertificateRequest) (*conclavev1.RevokeCertificateResponse, error) {
	tx := state.Whole(call.Tx)
	found := false
	for path := range tx.View.Scan(access.CertificatesPrefix+access.FirstOf(tx.View, call.Path)+"/", "") {
		if err := tx.View.CheckRemovable(path); err != nil {
			return nil, err
		}
		found = true
		tx.Guard(path)
		tx.Delete(path)
	}
	if !found {
		return nil, fault.New(fault.NotFound, "there is no such certificate; 'conclave operator cert list' shows their serial numbers")
	}
	return new(conclavev1.RevokeCertificateResponse), nil
}
