package core_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// keyringBy returns what a snapshot of the current state and two shares yield.
func (s *stage) keyringBy(shares [][]byte) *keyring.Keyring {
	s.Helper()
	now := s.node.fsm.State()
	open := func(path string) []byte { r, _ := now.Get(fsm.Open(path)); return r.Value }
	params, err := seal.ParseParams(open(state.OpenParams))
	if err != nil {
		s.Fatal(err)
	}
	holders := seal.NewCeremony(state.Cluster(now), params)
	_, _, _ = holders.Add(secret.Copy(shares[0]))
	_, root, err := holders.Add(secret.Copy(shares[1]))
	if err != nil {
		s.Fatal(err)
	}
	ring, err := keyring.Unwrap(root, state.Cluster(now), open(state.OpenKeyring))
	if err != nil {
		s.Fatal(err)
	}
	return ring
}

// rekeyBy replaces the shares by 2 of 3 without verification, and returns the new ones.
func (s *stage) rekeyBy(shares [][]byte) (next [][]byte) {
	s.Helper()
	id := s.rekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2})
	for _, share := range shares[:2] {
		out, err := s.agree(share, id)
		if err != nil {
			s.Fatal(fault.Detail(err))
		}
		for _, key := range out.Keys {
			next = append(next, []byte(key))
		}
	}
	return next
}

func (s *stage) batchTokenUnder(ring *keyring.Keyring, policy string) string {
	now := s.node.Now().Unix()
	plain, err := proto.Marshal(&peerv1.TokenRecord{Policies: []string{policy}, Created: now, Expires: now + 3600, Epoch: 1, Issued: s.node.fsm.State().Index()})
	if err != nil {
		s.Fatal(err)
	}
	return token.BatchPrefix + base64.RawURLEncoding.EncodeToString(ring.Namespace("").Seal([]byte(fsm.Open(token.BatchPrefix)), plain))
}

// acceptsToken reports whether a token authenticates, or a lookup calls it valid.
func (s *stage) acceptsToken(token string) bool {
	_, used := s.as(token, engine.Read, "auth/token/lookup-self", "")
	_, lookedUp := s.as("", engine.Write, "auth/token/lookup", `{"token": "`+token+`"}`)
	return !fault.Is(used, fault.Unauthenticated) || lookedUp == nil
}

// forwardedWrite returns a write as the node forwards it to a leader.
func (s *stage) forwardedWrite() (sent *peerv1.ForwardRequest) {
	s.node.hung = make(chan struct{}, 1)
	s.node.forwarded = func(_ context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		sent = message
		return nil, fault.New(fault.Invalid, "recorded")
	}
	_, _ = s.do(s.request(engine.Write, "secret/data/app", put("app", "v")))
	s.node.hung, s.node.forwarded = nil, nil
	return sent
}

func macUnder(key *secret.Bytes, message []byte) []byte {
	h := hmac.New(sha256.New, key.Expose())
	h.Write(message)
	return h.Sum(nil)
}

// A batch token was accepted under any key term, so replaced shares and an old snapshot made tokens
// with any policy for the live cluster.
func TestOldSharesMakeNoTokens(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	old := s.keyringBy(s.init.Shares)
	if s.acceptsToken(s.batchTokenUnder(old, "root")) {
		t.Error("a batch token with the policy root is accepted")
	}
	before := s.batchTokenUnder(old, "default")
	s.op(engine.Write, "sys/rotate", "")
	if !s.acceptsToken(before) {
		t.Error("an ordinary rotation revokes batch tokens")
	}
	shares := s.rekeyBy(s.init.Shares)
	if s.acceptsToken(before) || s.acceptsToken(s.batchTokenUnder(old, "default")) {
		t.Error("a batch token under a key term from before the rekey is accepted")
	}
	if !s.acceptsToken(s.batchTokenUnder(s.keyringBy(shares), "default")) {
		t.Error("a batch token under the new key term is rejected")
	}
}
