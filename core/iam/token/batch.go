package token

import (
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A batch token is its own record, sealed by the keys of its namespace and stored nowhere. So a
// million of them cost nothing, and each ends only with its time or with what it was made with: its
// parent, entity, auth method and role, see EndedPrefix.
const (
	BatchPrefix = "cvb_"
	// maxBatch bounds what callers send with each call.
	maxBatch = 4096
)

func (s *Store) issueBatch(tx *state.Tx, now time.Time, r *peerv1.TokenRecord, most time.Duration) (*conclavev1.LoginResponse, error) {
	r.Renewable = false
	if r.Uses > 0 || r.PeriodSeconds > 0 {
		return nil, fault.New(fault.Invalid, "a batch token cannot have a use limit or a period")
	}
	if err := prepare(tx, now, r); err != nil {
		return nil, err
	}
	if slices.Contains(r.Policies, access.Root) {
		return nil, fault.New(fault.Invalid, "a batch token cannot have the root policy")
	}
	r.Expires = min(lifetime(r, r.TtlSeconds, most, now), now.Add(MaxTTL).Unix())
	r.TtlSeconds = uint64(r.Expires - now.Unix())
	plain, err := proto.Marshal(r)
	if err != nil {
		return nil, err
	}
	token := BatchPrefix + base64.RawURLEncoding.EncodeToString(tx.View.Seal(keyring.BatchTokens, plain))
	if len(token) > maxBatch {
		return nil, fault.New(fault.Invalid, "the policies and metadata are too large for a batch token; use a service token")
	}
	out, err := s.describeLogin(tx, r, r.Expires, now)
	if err != nil {
		return nil, err
	}
	out.Token, out.Type, out.Orphan = token, "batch", r.Parent == ""
	return out, nil
}

// Batch finds whom a batch token stands for, and which of the namespaces that it may belong to is
// its own. Their record path is that of no record, and only names them.
func (s *Store) Batch(views []*state.View, token string) (id *access.Caller, of int, err error) {
	if id, of, err = s.openBatch(views, token); err != nil {
		return nil, 0, err
	}
	least, err := s.LeastTerm(views[of])
	if err != nil {
		return nil, 0, err
	}
	if id.Term < least {
		return nil, 0, errRetired
	}
	return id, of, nil
}

var errRetired = fault.New(fault.Unauthenticated, "the batch token is revoked, because the cluster has replaced its keys; log in again")

func (s *Store) openBatch(views []*state.View, token string) (id *access.Caller, of int, err error) {
	name := s.path(token)
	for i, v := range views {
		if id, ok := s.callers.Get(v.Key(name), stampOf(v, 0)); ok && s.isCurrent(v, id) {
			return id, i, nil
		}
	}
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(strings.TrimPrefix(token, BatchPrefix))
	if err != nil || len(token) > maxBatch {
		return nil, 0, ErrUnknown
	}
	for i, v := range views {
		plain, ok := v.Unseal(keyring.BatchTokens, sealed)
		if !ok {
			continue
		}
		r := new(peerv1.TokenRecord)
		if proto.Unmarshal(plain, r) != nil || slices.Contains(access.Lower(r.Policies), access.Root) { // never issued
			return nil, 0, ErrUnknown
		}
		older(r, v.Older(r.Issued+1))
		if id, err = s.CallerBy(v.Begin(false), r, r.Parent, r.Origin); err != nil {
			return nil, 0, err
		}
		id.Term = v.TermOf(sealed)
		id.Identity = audit.Identity{Kind: "batch token", Name: r.DisplayName, ID: AccessorOf(name)}
		s.callers.Put(v.Key(name), stampOf(v, 0), id)
		return id, i, nil
	}
	return nil, 0, ErrUnknown
}
