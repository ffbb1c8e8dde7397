package scenarios_test

import (
	"context"
	"crypto/sha256"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// retirement says how a rekey retires the keys of a purpose.
type retirement struct {
	// accepts reports whether the cluster, whose keyring is live, accepts anything that another
	// keyring authenticates.
	accepts func(s *scenario.Stage, live, other *keyring.Keyring) bool
	// unneeded is why a purpose authenticates nothing, and so keeps its key.
	unneeded string
}

var retirements = map[keyring.Purpose]retirement{
	keyring.AuditHashes: {unneeded: "it hides values in audit records and names stored records; a hash grants nothing"},
	keyring.TokenNames:  {unneeded: "it names the record of a token; a token is valid only if the live state has that record"},
	keyring.AWSSessions: {unneeded: "it hides a token in a session token; the session is valid only if that token is"},
	keyring.BatchTokens: {accepts: func(s *scenario.Stage, _, other *keyring.Keyring) bool {
		return acceptsToken(s, batchTokenUnder(s, other, "default"))
	}},
	keyring.ConsoleSessions: {unneeded: "it hides the token in a cookie; a forged cookie still needs a valid token"},
	keyring.PeerProofs: {accepts: func(s *scenario.Stage, _, other *keyring.Keyring) bool {
		call := forwardedWrite(s).Call
		for term := range other.Term() + 1 {
			if _, err := s.Core.Forwarded(s.Context(), &peerv1.ForwardRequest{Call: call, Proof: other.MAC(keyring.PeerProofs, term, call)}); err == nil {
				return true
			}
			if _, err := s.Core.NextKey("n1.1", new(peerv1.NextKeyRequest)); err != nil {
				s.Fatal(err)
			}
			offer := &peerv1.NextKeyRequest{SealedRootKey: []byte("key"), Proof: other.MAC(keyring.PeerProofs, term, []byte("next root key key"))}
			if _, err := s.Core.NextKey("n1.1", offer); !fault.Is(err, fault.Denied) {
				return true
			}
		}
		return false
	}},
	keyring.Snapshots: {accepts: func(s *scenario.Stage, live, other *keyring.Keyring) bool {
		for term := range other.Term() + 1 {
			if live.Verify(keyring.Snapshots, nil, other.MAC(keyring.Snapshots, term, nil), leastTerm(s)) == keyring.Current {
				return true
			}
		}
		return false
	}},
}

func leastTerm(s *scenario.Stage) uint32 {
	v, _ := state.From(s.Node.FSM.State())
	table, err := cutoff.Load(v.Begin(false))
	if err != nil {
		s.Fatal(err)
	}
	return table.LeastTerm
}

func TestRekeyRetiresEveryPurposeOfTheKeyring(t *testing.T) {
	t.Parallel()
	for p := range keyring.NumPurposes {
		t.Run(p.String(), func(t *testing.T) {
			r := retirements[p]
			if (r.accepts == nil) == (r.unneeded == "") {
				t.Fatal("say in retirements how a rekey retires this purpose, or why it authenticates nothing")
			}
			if r.accepts == nil {
				return
			}
			s := scenario.New(t).Unseal()
			s.Op(engine.Write, "sys/rotate", "")
			old := keyringBy(s, s.Init.Shares)
			if !r.accepts(s, old, old) {
				t.Fatal("the keyring is rejected before the rekey")
			}
			live := keyringBy(s, s.Rekey(s.Init.Shares))
			if r.accepts(s, live, old) {
				t.Error("the old keyring is accepted after the rekey")
			}
			if !r.accepts(s, live, live) {
				t.Error("the new keyring is rejected")
			}
		})
	}
}

func TestProofsAndSnapshotsUseKeyTerms(t *testing.T) {
	t.Parallel()
	const term = 2
	s := scenario.New(t).Unseal()
	ring := keyringBy(s, s.Rekey(s.Init.Shares))
	sent := forwardedWrite(s)
	if string(sent.Proof) != string(macUnder(ring.DeriveAt(keyring.PeerProofs, term), sent.Call)) {
		t.Errorf("the proof is not under term %d", term)
	}
	if _, err := s.Core.Forwarded(t.Context(), sent); err != nil {
		t.Error(err)
	}
	file := s.Snapshot()
	body, mac := file[:len(file)-sha256.Size], file[len(file)-sha256.Size:]
	if sum := sha256.Sum256(body); string(mac) != string(ring.MAC(keyring.Snapshots, term, sum[:])) {
		t.Errorf("the snapshot is not under term %d", term)
	}
}

func TestForwardedWriteSurvivesARekeyOnItsWay(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	attempts, follower := 0, make(chan struct{}, 1)
	s.Node.Hung = follower
	s.Node.OnForward = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.Node.Hung = nil // this is the leader now
		defer func() { s.Node.Hung = follower }()
		if attempts++; attempts == 1 {
			s.Rekey(s.Init.Shares)
		}
		return s.Core.Forwarded(ctx, message)
	}
	if _, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))); err != nil || attempts != 2 {
		t.Errorf("after %d attempts: %v", attempts, err)
	}
}
