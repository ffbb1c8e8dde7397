package enrollment

import (
	"context"
	"crypto/rand"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	// TokensPrefix begins the records of unused tokens.
	TokensPrefix = "core/enrollment-tokens/"
	day          = 24 * time.Hour
	maxAddresses = 16
)

// TokenIndex is the index of an enrollment token.
type TokenIndex struct {
	// Creator is an access.Caller.Self, and is empty in the tokens of 0.3.0.
	App, Creator string
	// Invitee is the entity ID of an invited person.
	Invitee string
	// inviter is the namespace ID and the record of the inviter's credential, separated by a space.
	inviter string
}

// TokenIndexOf decodes the index of an enrollment token.
func TokenIndexOf(x *engine.Index) TokenIndex {
	return TokenIndex{x.Description, x.Owner, x.Environment, x.Sensitivity}
}

func (x TokenIndex) encode(expires int64) engine.Index {
	return engine.Index{Description: x.App, Owner: x.Creator, Environment: x.Invitee, Sensitivity: x.inviter, Expires: expires}
}

// LineageOf returns who has created a token or an invitation. Before 0.8.0, a server's token
// recorded only its last creator.
func LineageOf(t *conclavev1.EnrollmentToken, x *engine.Index) []string {
	switch creator := TokenIndexOf(x).Creator; {
	case t.Invitee != nil:
		return t.Invitee.Creators
	case len(t.Creators) == 0 && creator != "":
		return []string{creator}
	}
	return t.Creators
}

// address is a host name, SRV name or IP address with an optional port. It needs no escaping in
// any snippet.
var address = lazyregexp.New(`^([A-Za-z0-9_][A-Za-z0-9_.-]{0,252}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?$`)

// CheckAddresses verifies the addresses at which clients are told to reach the cluster.
func CheckAddresses(addresses []string) error {
	if len(addresses) > maxAddresses || slices.ContainsFunc(addresses, func(a string) bool { return !address.MatchString(a) }) {
		return fault.New(fault.Invalid, "specify at most %d addresses, each as host:port with the gRPC port", maxAddresses)
	}
	return nil
}

// Addresses returns the given addresses, or else the cluster's client address, or those of the
// nodes.
func (s *Store) Addresses(v *state.View, given []string) []string {
	if len(given) > 0 {
		return given
	}
	if len(s.ClientAddresses) > 0 {
		return s.ClientAddresses
	}
	var all []string
	for _, b := range v.ScanOpen(state.OpenMembers) {
		if m := new(peerv1.MemberRecord); proto.Unmarshal(b, m) == nil && m.ApiAddress != "" {
			all = append(all, m.ApiAddress)
		}
	}
	slices.Sort(all)
	return all[:min(len(all), maxAddresses)]
}

func (s *Store) createToken(ctx context.Context, call *engine.Call, in *conclavev1.CreateEnrollmentTokenRequest) (*conclavev1.EnrollmentToken, error) {
	if err := engine.CheckName("the name of a certificate", in.Name); err != nil {
		return nil, err
	}
	if len(in.Policies) == 0 {
		return nil, fault.New(fault.Invalid, "specify the policies of the certificate")
	}
	return s.CreateToken(ctx, call, in, "")
}

// CreateToken stores a new token, which belongs to an app unless app is empty. The caller has
// authorized the name and the policies.
func (s *Store) CreateToken(ctx context.Context, call *engine.Call, in *conclavev1.CreateEnrollmentTokenRequest, app string) (*conclavev1.EnrollmentToken, error) {
	tx := state.Whole(call.Tx)
	if err := checkToken(in); err != nil {
		return nil, err
	}
	t, invitation, err := s.newToken(ctx, call, in, time.Hour, 30*day)
	if err != nil {
		return nil, err
	}
	t.Policies, t.Owner, t.Environment, t.App = withDefault(in.Policies), in.Owner, in.Environment, app
	t.Creators = access.CallerOf(ctx).Lineage()
	for _, name := range in.Policies {
		if name != access.Default && tx.View.RevisionOf(access.PoliciesPrefix+name) == 0 {
			call.Warn("The policy %s does not exist", name)
		}
	}
	if err := state.WriteIndexed(tx, TokensPrefix+t.Id, t, TokenIndex{App: app, Creator: access.CallerOf(ctx).Self()}.encode(t.Expires.Seconds)); err != nil {
		return nil, err
	}
	touchApp(tx, app)
	call.Audit("enrollment_token_id", t.Id)
	call.DescribeChange("created an enrollment token for %s", t.Name)
	t.Token, err = enrolltoken.Encode(invitation)
	return t, err
}

// tokenRequest is what the requests for a token and for an invitation have in common.
type tokenRequest interface {
	GetName() string
	GetTtlSeconds() uint64
	GetCertificateTtlSeconds() uint64
	GetAddresses() []string
}

// newToken returns the record and the content of a token.
func (s *Store) newToken(ctx context.Context, call *engine.Call, in tokenRequest, defaultTTL, defaultLife time.Duration) (*conclavev1.EnrollmentToken, *conclavev1.EnrollmentInvitation, error) {
	ttl, err := engine.TTL(in.GetTtlSeconds(), defaultTTL, 7*day)
	if err != nil {
		return nil, nil, fault.New(fault.Invalid, "the TTL of an enrollment token or invitation must be at most 7d")
	}
	life, err := engine.TTL(in.GetCertificateTtlSeconds(), defaultLife, 366*day)
	if err != nil || life < time.Minute {
		return nil, nil, fault.New(fault.Invalid, "the TTL of an enrolled certificate must be between 1m and 366d")
	}
	tx := state.Whole(call.Tx)
	content := &conclavev1.EnrollmentInvitation{Secret: make([]byte, enrolltoken.SecretSize), Addresses: s.Addresses(tx.View, in.GetAddresses())}
	_, _ = rand.Read(content.Secret)
	content.Ca, _ = tx.Open(state.OpenCA)
	return &conclavev1.EnrollmentToken{
		Id: enrolltoken.ID(content), Name: in.GetName(), CreatedBy: access.CallerOf(ctx).Name,
		Expires: timestamppb.New(call.Now.Add(ttl).Truncate(time.Second)), CertificateTtlSeconds: uint64(life / time.Second),
	}, content, CheckAddresses(in.GetAddresses())
}

func withDefault(policies []string) []string {
	return access.Sorted(append(slices.Clip(policies), access.Default))
}

func checkToken(in *conclavev1.CreateEnrollmentTokenRequest) error {
	if slices.Contains(in.Policies, access.Root) {
		return fault.New(fault.Invalid, "an enrolled certificate cannot have the root policy")
	}
	for _, err := range []error{
		access.CheckPolicies(in.Policies),
		engine.CheckLine("the owner", in.Owner, 128), engine.CheckLine("the environment", in.Environment, 128),
	} {
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) listTokens(_ context.Context, call *engine.Call, in *conclavev1.ListEnrollmentTokensRequest) (*conclavev1.ListEnrollmentTokensResponse, error) {
	tx, out := state.Whole(call.Tx), new(conclavev1.ListEnrollmentTokensResponse)
	for path := range tx.View.Scan(TokensPrefix, "") {
		if !isUsable(tx, path[len(TokensPrefix):], call.Now) {
			continue
		}
		t, err := state.Read(tx, path, new(conclavev1.EnrollmentToken))
		if err != nil {
			return nil, err
		}
		if t.Invitee == nil || s.isAwaited(call, t) {
			out.Tokens = append(out.Tokens, t)
		}
	}
	out.Tokens, out.NextAfter = engine.Page(out.Tokens, in.After, in.Limit, (*conclavev1.EnrollmentToken).GetId)
	return out, nil
}

func revokeToken(_ context.Context, call *engine.Call, _ *conclavev1.EnrollmentEmpty) (*conclavev1.EnrollmentEmpty, error) {
	tx := state.Whole(call.Tx)
	if _, ok, err := tx.Get(TokensPrefix + call.Path); err != nil || !ok {
		return nil, fault.Wrap(err, fault.NotFound, "there is no unused enrollment token or invitation with this ID; if it was used, run 'conclave operator cert revoke' or 'conclave access offboard'")
	}
	tx.Delete(TokensPrefix + call.Path)
	return new(conclavev1.EnrollmentEmpty), nil
}

// enroll reads and deletes the token in the transaction that stores the certificate, so only one
// of any number of concurrent requests commits.
func (s *Store) enroll(_ context.Context, call *engine.Call, in *conclavev1.EnrollRequest) (*conclavev1.EnrolledCertificate, error) {
	invitation, err := enrolltoken.Parse(in.Token)
	if err != nil {
		return nil, err
	}
	if err := engine.CheckLine("the host name", in.Host, 255); err != nil {
		return nil, err
	}
	tx, path := state.Whole(call.Tx), TokensPrefix+enrolltoken.ID(invitation)
	call.Audit("enrollment_token_id", strings.TrimPrefix(path, TokensPrefix))
	t, err := state.Read(tx, path, new(conclavev1.EnrollmentToken))
	if err != nil {
		return nil, err
	}
	if !access.Lives(tx.View.Index(path), call.Now) || t.Invitee != nil {
		return nil, fault.New(fault.Unauthenticated, "the enrollment token was already used, has expired or was revoked; create a new one for each server")
	}
	der, cert, err := s.sign(tx, call.Now, conclavev1.Role_ROLE_CLIENT, t.Name, in.Csr, t.CertificateTtlSeconds, "")
	if err != nil {
		return nil, err
	}
	cert.Policies, cert.Owner, cert.Environment, cert.App = t.Policies, t.Owner, t.Environment, t.App
	cert.RenewalTtlSeconds, cert.Host = t.CertificateTtlSeconds, in.Host
	cert.Creators = access.Indirect(LineageOf(t, tx.View.Index(path)))
	record := authority.CertificatePath(cert.Serial, cert.Fingerprint)
	tx.GuardRights()
	future := &access.Caller{Identity: audit.Identity{Kind: "certificate", Name: cert.Name, ID: cert.Serial}, Record: record}
	if err := s.Cutoffs.Admit(cutoff.Call{View: tx.View, Now: call.Now, Caller: future, Remote: netip.AddrPortFrom(call.Remote, 0).String(), Verb: engine.Write}); err != nil {
		return nil, err
	}
	tx.Delete(path)
	touchApp(tx, t.App)
	if err := state.Write(tx, record, cert, cert.Expires.Seconds); err != nil {
		return nil, err
	}
	s.noteIssued(call, "enroll", cert)
	call.DescribeChange("enrolled a server as %s, serial number %s", cert.Name, cert.Serial)
	return describe(tx, call.Now, cert, der)
}
