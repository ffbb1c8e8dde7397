package token

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

var (
	ErrUnknown   = fault.New(fault.Unauthenticated, "the token is unknown, revoked or expired; log in again")
	errNotStored = fault.New(fault.Precondition, "the caller has no stored token: this operation does not apply to certificates or batch tokens")
	errNone      = fault.New(fault.NotFound, "bad token: there is no such token")
)

// Find finds the token that a request names by itself or by its accessor.
func (s *Store) Find(tx *state.Tx, token, accessor string) (string, *peerv1.TokenRecord, error) {
	var path string
	switch {
	case token != "" && accessor != "", token == "" && accessor == "":
		return "", nil, fault.New(fault.Invalid, "specify exactly one token or accessor")
	case strings.HasPrefix(token, BatchPrefix):
		return "", nil, fault.New(fault.Invalid, "a batch token is not stored and cannot be revoked individually: it is valid until it expires or its parent, role or auth method is removed")
	case token != "":
		path = s.RecordOf(tx.View, token)
	default:
		path = Prefix + accessor
	}
	record, err := readToken(tx, path)
	if x := tx.View.Index(path); err != nil || x == nil || x.Gone {
		if accessor != "" {
			return "", nil, fault.Wrap(err, fault.NotFound, "invalid accessor: there is no such token")
		}
		return "", nil, fault.Wrap(err, fault.NotFound, "%s", errNone)
	}
	return path, record, nil
}

func (s *Store) lookupSelf(ctx context.Context, call *engine.Call, _ *conclavev1.LookupTokenRequest) (*conclavev1.LookupTokenResponse, error) {
	caller := access.CallerOf(ctx)
	if caller.Token == nil {
		return nil, fault.New(fault.Precondition, "the caller is authenticated by a certificate and has no token")
	}
	tx := caller.Home(state.Whole(call.Tx))
	out, err := s.describeToken(tx.View, caller, call.Now)
	if err != nil {
		return nil, err
	}
	out.Token = access.CalledBy(ctx).Token
	if caller.Token.Uses > 0 { // this call has taken some
		left, err := readToken(tx, caller.Record)
		if err != nil {
			return nil, err
		}
		out.NumUses = left.Uses
	}
	return out, nil
}

func (s *Store) lookupToken(ctx context.Context, call *engine.Call, in *conclavev1.LookupTokenRequest) (*conclavev1.LookupTokenResponse, error) {
	if in.Token == "" && in.Accessor == "" {
		return s.lookupSelf(ctx, call, in)
	}
	if path := wrappingRecord(call, in.Accessor); path != "" && in.Token == "" {
		return describeWrapping(call, path)
	}
	id, err := s.CallerNamed(state.Whole(call.Tx), call.Now, in)
	if err != nil {
		return nil, err
	}
	out, err := s.describeToken(state.Whole(call.Tx).View, id, call.Now)
	if err != nil {
		return nil, err
	}
	out.Token = in.Token
	return out, nil
}

// CallerNamed is the identity that a token stands for.
func (s *Store) CallerNamed(tx *state.Tx, now time.Time, in *conclavev1.LookupTokenRequest) (*access.Caller, error) {
	if strings.HasPrefix(in.Token, BatchPrefix) {
		id, _, err := s.Batch([]*state.View{tx.View}, in.Token)
		if err != nil || !id.Stands(tx.View, now) {
			return nil, fault.Wrap(err, fault.NotFound, "%s", errNone)
		}
		return id, nil
	}
	path, _, err := s.Find(tx, in.Token, in.Accessor)
	if err != nil {
		return nil, err
	}
	id, err := s.Caller(tx.View, path)
	if err != nil || id == nil || !id.Stands(tx.View, now) {
		return nil, fault.Wrap(err, fault.NotFound, "%s", errNone)
	}
	return id, nil
}

// orphaned reports whether a token has no parent, or one that has let it go.
func orphaned(v *state.View, id *access.Caller) bool {
	return len(id.Parents) == 0 || letGo(v, id.Parents[0])
}

func (s *Store) describeToken(v *state.View, id *access.Caller, now time.Time) (*conclavev1.LookupTokenResponse, error) {
	r := id.Token
	out := &conclavev1.LookupTokenResponse{
		DisplayName: r.DisplayName, Policies: id.Policies, Created: &timestamppb.Timestamp{Seconds: r.Created},
		PeriodSeconds: r.PeriodSeconds, NumUses: r.Uses, Renewable: r.Renewable, Orphan: orphaned(v, id), EntityId: r.EntityId, IdentityPolicies: id.IdentityPolicies(),
		Metadata: r.Metadata, BoundCidrs: r.BoundCidrs, CertificateSha256: r.CertificateSha256, Type: "batch", Path: r.Path,
		ExplicitMaxTtlSeconds: r.ExplicitMaxTtl, PathSuffix: r.PathSuffix,
	}
	if _, role, ok := strings.Cut(id.Origin, "/"); ok {
		out.Role = role
	}
	expires := r.Expires
	if id.Record != "" {
		out.Type, out.Accessor, expires = "service", AccessorOf(id.Record), v.Index(id.Record).Expires
	}
	if expires > 0 {
		out.Expires = &timestamppb.Timestamp{Seconds: expires}
		out.TtlSeconds, out.CreationTtlSeconds = uint64(max(expires-now.Unix(), 0)), r.TtlSeconds
	}
	if r.Renewed > 0 {
		out.Renewed = &timestamppb.Timestamp{Seconds: r.Renewed}
	}
	if r.Latest > 0 {
		out.Latest = &timestamppb.Timestamp{Seconds: r.Latest}
	}
	out.End = explainEnd(v, id, expires, now)
	namespace, err := s.pathOf(v)
	if namespace != "" {
		out.NamespacePath = namespace + "/"
	}
	return out, err
}

// explainEnd tells when and why a token ends.
func explainEnd(v *state.View, id *access.Caller, expires int64, now time.Time) string {
	left := func(until int64) string { return span.String(time.Duration(until-now.Unix()) * time.Second) }
	r := id.Token
	var why []string
	switch {
	case expires == 0:
		why = append(why, "It is valid until it is revoked.")
	case r.PeriodSeconds > 0 && r.Latest == 0 && r.Renewable:
		why = append(why, fmt.Sprintf("It expires in %s unless it is renewed. Each renewal resets its TTL to %s.", left(expires), span.String(time.Duration(r.PeriodSeconds)*time.Second)))
	case !r.Renewable || expires == r.Latest:
		why = append(why, fmt.Sprintf("It expires in %s and cannot be renewed beyond that.", left(expires)))
	default:
		why = append(why, fmt.Sprintf("It expires in %s unless it is renewed, and in %s at the latest.", left(expires), left(r.Latest)))
	}
	if r.Uses > 0 {
		why = append(why, "It is revoked after its last use.")
	}
	if len(id.Withdrawn) > 0 {
		why = append(why, "It has lost these policies, which still restrict it: "+strings.Join(id.Withdrawn, ", ")+".")
	}
	if id.Entity != nil && id.Entity.Disabled {
		why = append(why, "It does not work while its entity is disabled.")
	}
	if id.Maker.IsDisabled() {
		why = append(why, "It does not work while its creator's entity is disabled.")
	}
	if len(id.Parents) > 0 && !letGo(v, id.Parents[0]) {
		why = append(why, "It is revoked with "+parentName(id.Parents[0])+".")
	}
	if mount, role, _ := strings.Cut(id.Origin, "/"); role != "" {
		why = append(why, fmt.Sprintf("It is revoked with the %s of %s.", strings.Replace(role, "/", " ", 1), r.Path))
	} else if mount != "" && mount+"/" != created {
		why = append(why, fmt.Sprintf("It is revoked with the auth method of %s.", r.Path))
	}
	return strings.Join(why, " ")
}

func letGo(v *state.View, parent string) bool {
	in, record := access.Parent(v, parent)
	x := in.Index(record)
	return x != nil && x.Gone
}

func parentName(record string) string {
	if record = access.ParentRecord(record); access.IsCertificate(record) {
		serial, _, _ := strings.Cut(strings.TrimPrefix(record, access.CertificatesPrefix), "/")
		return "the certificate " + serial + ", which created it"
	}
	return "the token with the accessor " + AccessorOf(record) + ", which created it"
}

// accessorsPage is what a message of gRPC has room for.
const accessorsPage = 1_000_000

func (s *Store) listAccessors(_ context.Context, call *engine.Call, in *conclavev1.AccessorsRequest) (*conclavev1.AccessorsResponse, error) {
	limit := int(in.Limit)
	if limit == 0 || limit > accessorsPage {
		limit = accessorsPage
	}
	after := ""
	if in.After != "" {
		after = Prefix + in.After
	}
	out := new(conclavev1.AccessorsResponse)
	for path, x := range state.Whole(call.Tx).View.Scan(Prefix, after) {
		if !access.Lives(x, call.Now) {
			continue
		}
		if len(out.Keys) == limit {
			out.NextAfter = out.Keys[limit-1]
			break
		}
		out.Keys = append(out.Keys, AccessorOf(path))
	}
	return out, nil
}
