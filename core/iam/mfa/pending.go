package mfa

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A login that waits for its passcode is replicated, so any node can complete it, also after a
// change of the leader. Its request ID is the entity's ID and a random part.
const (
	pendingTTL = 5 * time.Minute
	// maxPending is per entity. A further login replaces the oldest one.
	maxPending = 8
)

var errRequestID = fault.New(fault.Unauthenticated, "the MFA request ID is invalid, expired or already used; log in again")

func digestOf(id string) []byte {
	sum := sha256.Sum256([]byte(id))
	return sum[:]
}

func loadPending(call *engine.Call, entity string) ([]*peerv1.MFAPendingLogin, error) {
	r, err := state.Read(state.Whole(call.Tx), pendingPrefix+entity, new(peerv1.MFAPendingLogins))
	return slices.DeleteFunc(r.Logins, func(l *peerv1.MFAPendingLogin) bool {
		left := time.Unix(l.Expires, 0).Sub(call.Now)
		return left <= 0 || left > 2*pendingTTL // the cluster's time was set back
	}), err
}

func savePending(call *engine.Call, entity string, logins []*peerv1.MFAPendingLogin) error {
	return state.Write(state.Whole(call.Tx), pendingPrefix+entity, &peerv1.MFAPendingLogins{Logins: logins}, call.Now.Add(pendingTTL).Unix())
}

func suspend(call *engine.Call, l Login) (id string, err error) {
	logins, err := loadPending(call, l.Token.EntityId)
	if err := cmp.Or(err, token.Suspend(state.Whole(call.Tx), call.Now, l.Token)); err != nil {
		return "", err
	}
	id = l.Token.EntityId + "." + rand.Text()
	logins = append(logins, &peerv1.MFAPendingLogin{
		Digest: digestOf(id), Expires: call.Now.Add(pendingTTL).Unix(), Token: l.Token, Batch: call.Login.Batch, CallerId: l.CallerID,
	})
	return id, savePending(call, l.Token.EntityId, logins[max(0, len(logins)-maxPending):])
}

// resumed is a pending login with the enforcements that apply to it now.
type resumed struct {
	challenge
	login *peerv1.MFAPendingLogin
	// others are the entity's other pending logins.
	others []*peerv1.MFAPendingLogin
}

// resume authenticates a request by its ID, and repeats the checks whose result may have changed.
func (s *Store) resume(call *engine.Call, id string) (*resumed, error) {
	if len(id) > 128 {
		return nil, errRequestID
	}
	entity, _, _ := strings.Cut(id, ".")
	logins, err := loadPending(call, entity)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(logins, func(l *peerv1.MFAPendingLogin) bool { return hmac.Equal(l.Digest, digestOf(id)) })
	if i < 0 {
		return nil, errRequestID
	}
	tx, l := state.Whole(call.Tx), logins[i]
	_, m := s.Mounts.ByAccessor(tx.View, l.Token.Login.GetAccessor())
	e, err := s.Identities.Find(tx, entity)
	if m == nil || e == nil {
		return nil, cmp.Or(err, error(errRequestID))
	}
	call.Identify(m.Engine.Type, l.Token.DisplayName, l.CallerId)
	if e.Disabled {
		return nil, access.ErrDisabled
	}
	if err := s.Admit(tx, l.Token); err != nil {
		return nil, err
	}
	c, err := s.challengeOf(tx, m, l.Token)
	c.offered = l.Offered
	return &resumed{c, l, slices.Delete(logins, i, i+1)}, err
}

func (s *Store) validate(_ context.Context, call *engine.Call, in *conclavev1.MFAValidateRequest) (*conclavev1.LoginResponse, error) {
	r, err := s.resume(call, in.MfaRequestId)
	if err != nil {
		return nil, err
	}
	if len(r.required) == 0 {
		return nil, fault.New(fault.Precondition, "this login no longer requires MFA; log in again")
	}
	call.Audit("login_path", r.login.Token.Path)
	// This comes first, so that its failure does not reveal a valid passcode and leave it unused.
	out, err := s.Tokens.Resume(r.tx, call, r.login.Token, r.login.Batch)
	if err != nil {
		return nil, err
	}
	if err := r.verify(call, in.MfaPayload); err != nil {
		return nil, err
	}
	return out, savePending(call, r.login.Token.EntityId, r.others)
}

func (s *Store) selfEnroll(_ context.Context, call *engine.Call, in *conclavev1.MFASelfEnrollRequest) (*conclavev1.TOTPEnrollment, error) {
	r, err := s.resume(call, in.MfaRequestId)
	if err != nil {
		return nil, err
	}
	m := r.method(in.MfaMethodId)
	if m == nil || !r.mayEnroll(m.Id) {
		return nil, fault.New(fault.Denied, "self-enrollment requires a method of this login with enable_self_enrollment, and a user without a second factor")
	}
	e := cmp.Or(r.offered[m.Id], newEnrollment(call, m))
	r.login.Offered = with(r.offered, m.Id, e)
	if err := savePending(call, r.login.Token.EntityId, append(r.others, r.login)); err != nil {
		return nil, err
	}
	return describeEnrollment(m, e, accountName(r.entity))
}

// validateShape accepts Vault's payload, which has a list of passcodes for each method.
var validateShape = engine.Shape{
	Example: `{"mfa_request_id": "ID", "mfa_payload": {"METHOD": ["123456"]}}`,
	Input: func(t schema.Type) schema.Type {
		payload := schema.Map("mfa_payload", "A list with one passcode for each method, by the ID or name of the method.", schema.Strings("", ""))
		return t.With(payload.Sensitive()).Require("mfa_payload")
	},
	Decode: func(text []byte) (proto.Message, error) {
		var given struct {
			ID      string              `json:"mfa_request_id"`
			Payload map[string][]string `json:"mfa_payload"`
		}
		if len(text) > 16<<10 || len(text) > 0 && json.Unmarshal(text, &given) != nil {
			return nil, errPayload
		}
		in := &conclavev1.MFAValidateRequest{MfaRequestId: given.ID, MfaPayload: map[string]string{}}
		for method, passcodes := range given.Payload {
			if len(passcodes) > 1 {
				return nil, errPayload
			}
			in.MfaPayload[method] = strings.Join(passcodes, "")
		}
		return in, nil
	},
}

var errPayload = fault.New(fault.Invalid, `specify mfa_request_id, and one passcode for each method in mfa_payload, such as {"METHOD": ["123456"]}`)
