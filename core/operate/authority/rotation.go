package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/tidy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// The cluster can change its certificate authority. From then on the new one signs all
// certificates. Those of the former one count until its end, which an operator declares or the date
// brings that was given at the start. Its key is destroyed at once: it has certified the new one,
// and has nothing left to sign.
//
// Whatever changes who is trusted writes state.OpenCA anew, so that its revision stands for the
// whole.

// UsualOverlap is how long a former authority counts unless somebody says otherwise.
const UsualOverlap = 30 * 24 * time.Hour

var recordKinds = slices.Concat(
	engine.DeclareLocal(KeyPath),
	engine.Declare(engine.RestoreNever, access.CertificatesPrefix+"*"),
)

// Domain looks after the certificate authority and what it signs.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records:     recordKinds,
		Credentials: credentials(),
		Sys: engine.Administering(impact.Either, domain.ForOperators(
			engine.Handle(engine.Write, "certificates", "issue a certificate", s.issueCertificate).WithAccess(impact.Grants).
				Assigning(engine.Assignment{Field: "policies", Sudo: true}),
			engine.Handle(engine.Read, "certificates", "list certificates", s.listCertificates),
			engine.Handle(engine.Delete, "certificates/*", "revoke a certificate", s.revokeCertificate).Accepts(schema.Omitting("serial")).Withdrawing(),
			engine.Handle(engine.Read, "ca", "show the trusted CAs and the certificates still signed by the previous CA", s.readAuthority).Returns(authoritySchema),
			engine.Handle(engine.Write, "ca/rotate", "rotate the CA; the previous CA remains trusted temporarily", s.rotateAuthority).Returns(rotatedSchema),
			engine.Handle(engine.Write, "ca/finish", "stop trusting the previous CA", s.finishAuthority).Returns(finishedSchema),
		)...),
		JobsWhileHeld: []cluster.Job{{Name: "authority", Run: s.endInTime}},
		Keep: func(open func(namespace string) bool) {
			s.holders.Keep(open)
			s.issued.Keep(open)
		},
	}
}

// Of returns the certificate authorities that a state names, and the revision of that. There is
// none before the cluster is made.
func Of(s *fsm.State) (*ca.Succession, uint64, error) {
	r, ok := s.Get(fsm.Open(state.OpenCA))
	if !ok {
		return nil, 0, nil
	}
	former, _ := s.Get(fsm.Open(state.OpenFormer))
	record := new(peerv1.FormerAuthorities)
	if err := proto.Unmarshal(former.Value, record); err != nil {
		return nil, 0, err
	}
	all, err := Succession(r.Value, record.Authorities)
	return all, r.Revision, err
}

// Succession is what members tell each other of authorities, in the form in which they use it.
func Succession(current []byte, former []*conclavev1.FormerAuthority) (*ca.Succession, error) {
	c, err := x509.ParseCertificate(current)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot read the cluster's CA certificate")
	}
	all := &ca.Succession{Current: c}
	for _, f := range former {
		all.Former = append(all.Former, ca.Former{Certificate: f.Certificate, Successor: f.Successor, Ended: f.Ended})
	}
	return all, nil
}

// Former returns the former authorities, and the one among them that still counts, if there is one.
func Former(tx *state.Tx) (all *peerv1.FormerAuthorities, counts *conclavev1.FormerAuthority, err error) {
	all = new(peerv1.FormerAuthorities)
	b, _ := tx.Open(state.OpenFormer)
	if err := proto.Unmarshal(b, all); err != nil {
		return nil, nil, err
	}
	if n := len(all.Authorities); n > 0 && !all.Authorities[n-1].Ended {
		counts = all.Authorities[n-1]
	}
	return all, counts, nil
}

func (s *Store) rotateAuthority(_ context.Context, call *engine.Call, in *conclavev1.RotateAuthorityRequest) (*conclavev1.Json, error) {
	overlap, err := engine.TTL(in.OverlapSeconds, UsualOverlap, 366*24*time.Hour)
	if err != nil {
		return nil, err
	}
	old, next, err := s.Rotate(state.Whole(call.Tx), call.Now, overlap)
	if err != nil {
		return nil, err
	}
	return engine.JSON(map[string]any{"serial": next.Serial(), "former": old.Serial(), "ends": call.Now.Add(overlap).UTC().Truncate(time.Second)})
}

// Rotate creates the next authority. Certificates of the old one count during the overlap.
func (s *Store) Rotate(tx *state.Tx, now time.Time, overlap time.Duration) (old, next *ca.Authority, err error) {
	former, counts, err := Former(tx)
	if err != nil {
		return nil, nil, err
	}
	if counts != nil {
		return nil, nil, fault.New(fault.Precondition, "the previous CA is still trusted: run 'conclave operator ca finish' first")
	}
	old, err = s.Load(tx)
	if err != nil {
		return nil, nil, err
	}
	next, proof, err := old.Next(now)
	if err != nil {
		return nil, nil, err
	}
	former.Authorities = append(former.Authorities, &conclavev1.FormerAuthority{
		Certificate: old.Certificate(), Successor: proof, Ends: timestamppb.New(now.Add(overlap)),
	})
	b, err := proto.Marshal(former)
	if err != nil {
		return nil, nil, err
	}
	tx.Put(KeyPath, &engine.Record{Value: next.Key().Expose()})
	tx.PutOpen(state.OpenCA, next.Certificate())
	tx.PutOpen(state.OpenFormer, b)
	tx.PutOpen(state.OpenShred, []byte(old.Serial())) // so that the old key leaves the disks, too
	return old, next, nil
}

func (s *Store) finishAuthority(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	caller := access.CallerOf(ctx)
	first, err := engine.Ask(ctx, call, "first", func(ctx context.Context) (int, error) {
		return s.endFirst(ctx, slices.Concat(caller.Parents, []string{caller.Record})) // or the call would have no right to go on
	})
	if err != nil {
		return nil, err
	}
	ended, err := s.endFormer(state.Whole(call.Tx), call.Now)
	if err != nil {
		return nil, err
	}
	return engine.JSON(map[string]any{"refused": first + len(ended)})
}

// endFirst revokes so many certificates of the former authority that one transaction takes the
// others, and returns how many. Those that are spared stay among the others.
func (s *Store) endFirst(ctx context.Context, spared []string) (ended int, err error) {
	for err == nil {
		v, paths, failed := s.signedBefore()
		if failed != nil || len(paths) <= state.MaxChanged {
			return ended, failed
		}
		paths = slices.DeleteFunc(paths, func(path string) bool { return slices.Contains(spared, path) })
		for some := range slices.Chunk(paths[state.MaxChanged/2:], state.Piece) {
			if err = tidy.Remove(ctx, s.host, "authority", v, some); err != nil {
				break
			}
			ended += len(some)
		}
	}
	return ended, fault.Wrap(err, fault.Unknown, "some certificates from the previous CA may already be revoked, and the others are still valid; try again")
}

// signedBefore returns the records of all certificates that the former authority has signed.
func (s *Store) signedBefore() (v *state.View, paths []string, err error) {
	done, err := s.host.Use()
	if err != nil {
		return nil, nil, err
	}
	defer done()
	if v, err = s.host.View(); err != nil {
		return nil, nil, err
	}
	certificates, err := s.signedByFormer(v, s.host.Node().Now())
	for _, cert := range certificates {
		paths = append(paths, CertificatePath(cert.Serial, cert.Fingerprint))
	}
	return v, paths, err
}

// signedByFormer are the certificates that no longer count when the former authority has ended.
func (s *Store) signedByFormer(v *state.View, now time.Time) ([]*conclavev1.Certificate, error) {
	current, _ := v.Open(state.OpenCA)
	serial, err := SerialOf(current)
	if err != nil {
		return nil, err
	}
	certificates, err := s.ownCertificates(v, now)
	return slices.DeleteFunc(certificates, func(cert *conclavev1.Certificate) bool { return cert.Authority == serial }), err
}

// endFormer ends the former authority, with the records of all certificates that it has signed: by
// these, tokens and watches end, too.
func (s *Store) endFormer(tx *state.Tx, now time.Time) (ended []*conclavev1.Certificate, err error) {
	former, counts, err := Former(tx)
	if err != nil {
		return nil, err
	}
	if counts == nil {
		return nil, fault.New(fault.Precondition, "no previous CA is trusted; start a rotation with 'conclave operator ca rotate'")
	}
	counts.Ended, counts.Ends = true, timestamppb.New(now)
	b, err := proto.Marshal(former)
	if err != nil {
		return nil, err
	}
	current, _ := tx.Open(state.OpenCA)
	tx.PutOpen(state.OpenFormer, b)
	tx.PutOpen(state.OpenCA, current)
	ended, err = s.signedByFormer(tx.View, now)
	for _, cert := range ended {
		path := CertificatePath(cert.Serial, cert.Fingerprint)
		if cert.RenewalTtlSeconds != 0 {
			tx.Guard(path) // a concurrent renewal moves it to the new CA
		}
		tx.Delete(path)
	}
	return ended, err
}

// Made is when the cluster was made, as its first authority was.
func (s *Store) Made() (time.Time, error) {
	all, _, err := Of(s.host.State())
	if err != nil || all == nil {
		return time.Time{}, fault.Wrap(err, fault.Internal, "the cluster CA is missing")
	}
	authorities := all.All()
	return ca.Made(authorities[len(authorities)-1]), nil
}

// SerialOf returns the serial number of an authority's certificate.
func SerialOf(authority []byte) (string, error) {
	c, err := x509.ParseCertificate(authority)
	if err != nil {
		return "", err
	}
	return ca.Serial(c), nil
}

// authorityState is what 'conclave operator ca status' shows.
type authorityState struct {
	// CA is the authority's certificate in PEM.
	CA      string    `json:"ca"`
	Serial  string    `json:"serial"`
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`
	// Former is there as long as a former authority counts.
	Former *formerState `json:"former,omitempty"`
}

// formerState tells of a former authority what still hangs on it.
type formerState struct {
	Serial string    `json:"serial"`
	Ends   time.Time `json:"ends"`
	// Nodes lack a certificate of the new authority. They get it by themselves when they run.
	Nodes        []string             `json:"nodes"`
	Certificates []hangingCertificate `json:"certificates"`
}

// hangingCertificate is refused when its authority ends.
type hangingCertificate struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Serial  string    `json:"serial"`
	Expires time.Time `json:"expires"`
	// Renewed says that its holder has been given one of the new authority.
	Renewed bool `json:"renewed"`
}

func (s *Store) readAuthority(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	tx := state.Whole(call.Tx)
	a, err := s.Load(tx)
	if err != nil {
		return nil, err
	}
	out := authorityState{
		CA: string(ca.EncodeCertificates(a.Certificate())), Serial: a.Serial(), Made: a.Made().UTC(), Expires: a.Expires().UTC(),
	}
	_, counts, err := Former(tx)
	switch {
	case err != nil:
		return nil, err
	case counts == nil:
		return engine.JSON(out)
	}
	out.Former = &formerState{Ends: counts.Ends.AsTime(), Nodes: []string{}}
	if out.Former.Serial, err = SerialOf(counts.Certificate); err != nil {
		return nil, err
	}
	for _, b := range tx.View.ScanOpen(state.OpenMembers) {
		m := new(peerv1.MemberRecord)
		if proto.Unmarshal(b, m) == nil && m.Authority != out.Serial {
			out.Former.Nodes = append(out.Former.Nodes, m.Id)
		}
	}
	if out.Former.Certificates, err = s.hanging(tx.View, call.Now); err != nil {
		return nil, err
	}
	return engine.JSON(out)
}

// hanging are the certificates that end with the former authority.
func (s *Store) hanging(v *state.View, now time.Time) ([]hangingCertificate, error) {
	found := []hangingCertificate{}
	current, _ := v.Begin(false).Open(state.OpenCA)
	serial, err := SerialOf(current)
	if err != nil {
		return nil, err
	}
	certificates, err := s.ownCertificates(v, now)
	type holder struct {
		name  string
		role  conclavev1.Role
		bound bool
	}
	renewed := map[holder]bool{}
	for _, cert := range certificates {
		if cert.Authority == serial {
			// A bound certificate replaces an unbound one, but not the reverse.
			renewed[holder{cert.Name, cert.Role, false}] = true
			renewed[holder{cert.Name, cert.Role, cert.EntityId != ""}] = true
		}
	}
	for _, cert := range certificates {
		if cert.Authority != serial {
			role := strings.ToLower(strings.TrimPrefix(cert.Role.String(), "ROLE_"))
			// Enrolled servers share names, and each renews for itself.
			replaced := cert.RenewalTtlSeconds == 0 && renewed[holder{cert.Name, cert.Role, cert.EntityId != ""}]
			found = append(found, hangingCertificate{cert.Name, role, cert.Serial, cert.Expires.AsTime(), replaced})
		}
	}
	return found, err
}

const endAlarm = "authority"

// endInTime ends the former authority when its date has come.
func (s *Store) endInTime(ctx context.Context, _ uint64) error {
	defer s.host.Node().Alarm(endAlarm, "")
	for sleep.About(ctx, 2*time.Second) {
		if err := s.EndIfDue(ctx); err != nil {
			return err
		}
	}
	return nil
}

// EndIfDue ends the former authority if its date has come.
func (s *Store) EndIfDue(ctx context.Context) error {
	if due, err := s.endIsDue(); err != nil || !due {
		return err
	}
	if _, err := s.endFirst(ctx, nil); err != nil {
		return err
	}
	var certificates int
	revision, err := domain.Try(ctx, s.host, func(tx *state.Tx) error {
		ended, err := s.endFormer(tx, s.host.Node().Now())
		certificates = len(ended)
		return err
	})
	if revision == 0 {
		return domain.IgnoreTransient(err)
	}
	s.host.Logger().Warn("the previous CA is no longer trusted", "certificates", certificates)
	return s.host.Note("ca/finish")
}

// endIsDue reports whether the date of the former authority has come. Until then it warns.
func (s *Store) endIsDue() (bool, error) {
	done, err := s.host.Use()
	if err != nil {
		return false, nil
	}
	defer done()
	v, err := s.host.View()
	if err != nil {
		return false, nil
	}
	now := s.host.Node().Now()
	_, counts, err := Former(v.Begin(false))
	switch {
	case err != nil || counts == nil:
		s.host.Node().Alarm(endAlarm, "")
		return false, err
	case state.VerifiedSince(v, KeyPath, now).Before(counts.Ends.AsTime()):
		return false, s.warnOfEnd(v, now, counts.Ends.AsTime())
	case !s.operated(v, now):
		return false, fault.New(fault.Precondition, "the previous CA is due to be retired, "+
			"but no operator has a certificate from the new CA: issue one with 'conclave operator cert issue NAME --operator'")
	}
	return true, nil
}

// warned is how long before the end of an authority an alarm tells of it.
const warned = 7 * 24 * time.Hour

// warnOfEnd raises an alarm as long as somebody would be locked out soon.
func (s *Store) warnOfEnd(v *state.View, now, end time.Time) error {
	if end.Sub(now) > warned {
		return nil
	}
	hanging, err := s.hanging(v, now)
	missing := 0
	for _, x := range hanging {
		if !x.Renewed {
			missing++
		}
	}
	text := ""
	if missing > 0 {
		text = fmt.Sprintf("%d certificates become invalid on %s, when the previous CA is retired; see 'conclave operator ca status'", missing, end.UTC().Format(time.DateOnly))
	}
	s.host.Node().Alarm(endAlarm, text)
	return err
}

// operated reports whether an operator who may do everything has a certificate of the current
// authority.
func (s *Store) operated(v *state.View, now time.Time) bool {
	current, _ := v.Open(state.OpenCA)
	serial, err := SerialOf(current)
	certificates, failed := s.Certificates(v, now)
	for _, cert := range certificates {
		if cert.Role == conclavev1.Role_ROLE_OPERATOR && len(cert.Policies) == 0 && cert.Authority == serial {
			return err == nil && failed == nil
		}
	}
	return false
}
