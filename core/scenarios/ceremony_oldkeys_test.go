package scenarios_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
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
func keyringBy(s *scenario.Stage, shares [][]byte) *keyring.Keyring {
	s.Helper()
	now := s.Node.FSM.State()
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

func batchTokenUnder(s *scenario.Stage, ring *keyring.Keyring, policy string) string {
	now := s.Node.Now().Unix()
	plain, err := proto.Marshal(&peerv1.TokenRecord{Policies: []string{policy}, Created: now, Expires: now + 3600, Epoch: 1, Issued: s.Node.FSM.State().Index()})
	if err != nil {
		s.Fatal(err)
	}
	return token.BatchPrefix + base64.RawURLEncoding.EncodeToString(ring.Namespace("").Seal([]byte(fsm.Open(token.BatchPrefix)), plain))
}

// acceptsToken reports whether a token authenticates, or a lookup calls it valid.
func acceptsToken(s *scenario.Stage, token string) bool {
	_, used := s.As(token, engine.Read, "auth/token/lookup-self", "")
	_, lookedUp := s.As("", engine.Write, "auth/token/lookup", `{"token": "`+token+`"}`)
	return !fault.Is(used, fault.Unauthenticated) || lookedUp == nil
}

// forwardedWrite returns a write as the node forwards it to a leader.
func forwardedWrite(s *scenario.Stage) (sent *peerv1.ForwardRequest) {
	s.Node.Hung = make(chan struct{}, 1)
	s.Node.OnForward = func(_ context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		sent = message
		return nil, fault.New(fault.Invalid, "recorded")
	}
	_, _ = s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v")))
	s.Node.Hung, s.Node.OnForward = nil, nil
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
	s := scenario.New(t).Unseal()
	old := keyringBy(s, s.Init.Shares)
	if acceptsToken(s, batchTokenUnder(s, old, "root")) {
		t.Error("a batch token with the policy root is accepted")
	}
	before := batchTokenUnder(s, old, "default")
	s.Op(engine.Write, "sys/rotate", "")
	if !acceptsToken(s, before) {
		t.Error("an ordinary rotation revokes batch tokens")
	}
	shares := s.Rekey(s.Init.Shares)
	if acceptsToken(s, before) || acceptsToken(s, batchTokenUnder(s, old, "default")) {
		t.Error("a batch token under a key term from before the rekey is accepted")
	}
	if !acceptsToken(s, batchTokenUnder(s, keyringBy(s, shares), "default")) {
		t.Error("a batch token under the new key term is rejected")
	}
}
