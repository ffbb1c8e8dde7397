package scenarios_test

import (
	"encoding/base64"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// reopen seals the node, and tells whether shares open it again.
func reopen(s *scenario.Stage, shares ...string) error {
	if !s.Core.Sealed() {
		s.Must(engine.Write, "sys/seal", new(conclavev1.SealRequest))
		s.AwaitSealed()
	}
	for _, share := range shares {
		r := &core.Request{ID: state.NewID(), Edge: "test", Ops: []core.Op{{Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{Share: []byte(share)}}}}
		if _, err := s.Core.Unseal(s.Context(), r); err != nil {
			return err
		}
	}
	return nil
}

// keyTerm is the newest key term.
func keyTerm(s *scenario.Stage) float64 {
	n, _ := s.Op(engine.Read, "sys/key-status", "")["term"].(float64)
	return n
}

func TestRekey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "before"))
	old := s.Init.Shares
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 4, SecretThreshold: 3})
	if _, err := s.AgreeToRekey(old[0], id); err != nil {
		t.Fatal(fault.Detail(err))
	}
	made, err := s.AgreeToRekey(old[2], id)
	if err != nil || !made.Complete || len(made.Keys) != 4 || made.VerificationNonce == "" {
		t.Fatalf("the holders have agreed: %v, %v", made, err)
	}
	if _, err := s.AgreeToRekey(old[1], id); !fault.Is(err, fault.Precondition) {
		t.Errorf("a share of before, while the new ones wait: %v", err)
	}
	for _, share := range made.Keys[:2] {
		if out, err := s.SubmitShare("sys/rekey/verify", []byte(share), made.VerificationNonce); err != nil || out.(*conclavev1.RekeyStatus).Complete {
			t.Fatalf("confirming: %v, %v", out, err)
		}
	}
	// A node that did not take the new key made the holders start over.
	s.Node.RaftServers = []cluster.Server{{ID: "other.1", Ready: true}}
	for range 2 {
		if _, err := s.SubmitShare("sys/rekey/verify", []byte(made.Keys[3]), made.VerificationNonce); !fault.Is(err, fault.Unavailable) {
			t.Fatalf("the last confirmation without the other node: %v", err)
		}
	}
	s.Node.RaftServers = nil
	if term := keyTerm(s); term != 1 {
		t.Errorf("the key term is %v before the new shares count", term)
	}
	if out, err := s.SubmitShare("sys/rekey/verify", []byte(made.Keys[3]), made.VerificationNonce); err != nil || !out.(*conclavev1.RekeyStatus).Complete {
		t.Fatalf("the last confirmation: %v, %v", out, fault.Detail(err))
	}
	// The holder has not got the answer, and was told to destroy the share that counts now.
	if _, err := s.SubmitShare("sys/rekey/verify", []byte(made.Keys[3]), made.VerificationNonce); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "keep it") {
		t.Errorf("the last confirmation once more: %v", err)
	}
	if v, err := s.Get("app"); err != nil || v != "before" || keyTerm(s) != 2 {
		t.Errorf("after the rekey a secret is %q, %v, in term %v", v, err, keyTerm(s))
	}
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "after"))
	if err := reopen(s, string(old[0])); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "replaced") {
		t.Errorf("an old share: %v", err)
	}
	if err := reopen(s, made.Keys[1:]...); err != nil || s.Core.Sealed() {
		t.Fatalf("the new shares: %v", err)
	}
	if v, err := s.Get("app"); err != nil || v != "after" {
		t.Errorf("after unsealing a secret is %q, %v", v, err)
	}
}

// A node that had taken a share before it heard of a rekey went on with what the old shares were
// like, and refused the new ones until it was started again.
func TestSealedNodeHearsOfARekey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t)
	give := func(share []byte) (*conclavev1.UnsealResponse, error) {
		r := &core.Request{ID: state.NewID(), Edge: "test", Ops: []core.Op{{Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{Share: share}}}}
		return s.Core.Unseal(s.Context(), r)
	}
	if out, err := give(s.Init.Shares[0]); err != nil || out.Progress != 1 {
		t.Fatalf("an old share: %v, %v", out, err)
	}
	root, params, pieces, err := seal.Split(state.Cluster(s.Node.FSM.State()), 2, 3, 2)
	if err != nil {
		t.Fatal(err)
	}
	root.Wipe()
	change := fsm.Change{Name: fsm.Open(state.OpenParams), Value: params.Marshal()}
	if _, err := s.Node.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{change}}); err != nil {
		t.Fatal(err)
	}
	if out, err := give(pieces[1].Expose()); err != nil || out.Progress != 1 {
		t.Errorf("a new share: %v, %v", out, err)
	}
	if _, err := give(s.Init.Shares[1]); !fault.Is(err, fault.Invalid) {
		t.Errorf("an old share after the rekey: %v", err)
	}
}

// Nodes that another one had gone on without formed a cluster of their own when they were started
// again, and served what they had.
func TestNodeWithAnotherHistoryStaysSealed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t)
	member, err := proto.Marshal(&peerv1.MemberRecord{Id: "n2", Incarnation: 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Node.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(state.OpenMembers + "n2"), Value: member}}}); err != nil {
		t.Fatal(err)
	}
	s.Node.PeerEpoch = s.Node.FSM.State().Epoch() + 1
	if err := coretest.Unseal(t.Context(), s.Core, s.Init); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "n2 was recovered without") {
		t.Errorf("while n2 answers with a later epoch: %v", err)
	}
	s.Node.PeerEpoch--
	s.Unseal()
}

// Each is a way in which shares have been taken for what they are not.
func TestCeremoniesRefuse(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	old := s.Init.Shares
	first := s.StartRekey(&conclavev1.StartRekeyRequest{})
	if _, err := s.Do(s.Request(engine.Write, "sys/rekey/init", &conclavev1.StartRekeyRequest{RequireVerification: true})); !fault.Is(err, fault.Precondition) {
		t.Errorf("two at a time: %v", err)
	}
	if _, err := s.AgreeToRekey(old[0], first); err != nil {
		t.Fatal(err)
	}
	altered := []byte(strings.Replace(string(old[1]), "-s2-", "-s3-", 1))
	for name, c := range map[string]struct {
		share []byte
		id    string
	}{
		"the same share twice":  {old[0], first},
		"an altered share":      {altered, first},
		"no share":              {nil, first},
		"no id":                 {old[1], ""},
		"the id of another":     {old[1], "0123456789abcdef01234567"},
		"text that is no share": {[]byte("conclave-g1-s0-"), first},
	} {
		if _, err := s.AgreeToRekey(c.share, c.id); !fault.Is(err, fault.Invalid) || len(c.share) > 9 && strings.Contains(err.Error(), string(c.share)[9:]) {
			t.Errorf("%s: %v", name, err)
		}
	}
	status := s.Must(engine.Read, "sys/rekey/init", new(conclavev1.Nothing)).(*conclavev1.RekeyStatus)
	if status.Progress != 1 || status.Nonce != first {
		t.Errorf("refused shares have changed the progress: %v", status)
	}
	// Somebody cancels, and begins anew with recipients of their own: what holders agreed to is
	// gone.
	s.Must(engine.Delete, "sys/rekey/init", new(conclavev1.Nothing))
	second := s.StartRekey(new(conclavev1.StartRekeyRequest))
	if _, err := s.AgreeToRekey(old[1], first); !fault.Is(err, fault.Invalid) {
		t.Errorf("a share for a cancelled rekey: %v", err)
	}
	if out, err := s.AgreeToRekey(old[1], second); err != nil || out.Complete || out.Progress != 1 {
		t.Errorf("the first share of the second rekey: %v, %v", out, err)
	}
	for _, path := range []string{"sys/rekey/init", "sys/generate-root/attempt"} {
		for _, verb := range []engine.Verb{engine.Read, engine.Write, engine.Delete} {
			r := &core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{{Verb: verb, Path: path}}}
			if _, err := s.Do(r); !fault.Is(err, fault.Unauthenticated) {
				t.Errorf("%s %s without an identity: %v", verb, path, err)
			}
		}
	}
}

func TestRootTokenOfTheHolders(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	begun := s.Must(engine.Write, "sys/generate-root/attempt", &conclavev1.StartRootRequest{Operator: "alice"}).(*conclavev1.RootStatus)
	if len(begun.Otp) != int(begun.OtpLength) || begun.OtpLength == 0 {
		t.Fatalf("begun: %v", begun)
	}
	var out *conclavev1.RootStatus
	for _, share := range s.Init.Shares[:2] {
		m, err := s.SubmitShare("sys/generate-root/update", share, begun.Nonce)
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		out = m.(*conclavev1.RootStatus)
	}
	hidden, err := base64.RawStdEncoding.DecodeString(out.EncodedToken)
	if err != nil || !out.Complete || len(hidden) != len(begun.Otp) {
		t.Fatalf("the holders have agreed: %v, %v", out, err)
	}
	for i := range hidden {
		hidden[i] ^= begun.Otp[i]
	}
	r := &core.Request{ID: state.NewID(), Edge: "test", Token: string(hidden), Ops: []core.Op{{Verb: engine.Write, Path: "secret/data/x", Input: scenario.Put("x", "y")}}}
	if _, err := s.Do(r); err != nil {
		t.Errorf("the token: %v", err)
	}
	if _, err := s.SubmitShare("sys/generate-root/update", s.Init.Shares[2], begun.Nonce); !fault.Is(err, fault.Precondition) {
		t.Errorf("a share after the end: %v", err)
	}
}

// Who had given a share before a rekey fixed what the others are compared with, so that former
// holders could go on to a root token.
func TestFormerHoldersGetNoRootToken(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	old := s.Init.Shares
	root := s.Must(engine.Write, "sys/generate-root/attempt", &conclavev1.StartRootRequest{Operator: "alice"}).(*conclavev1.RootStatus).Nonce
	if _, err := s.SubmitShare("sys/generate-root/update", old[0], root); err != nil {
		t.Fatal(err)
	}
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2})
	var made *conclavev1.RekeyStatus
	for _, share := range old[:2] {
		var err error
		if made, err = s.AgreeToRekey(share, id); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.VerifyRekey(made)
	if out, err := s.SubmitShare("sys/generate-root/update", old[1], root); !fault.Is(err, fault.Invalid) {
		t.Errorf("the share of a former holder: %v, %v", out, err)
	}
	out, err := s.SubmitShare("sys/generate-root/update", []byte(made.Keys[0]), root)
	if err != nil || out.(*conclavev1.RootStatus).Progress != 1 {
		t.Errorf("the first share of a present holder: %v, %v", out, err)
	}
}

// Without an operator's identity nobody could ask for a new one, so a holder may.
func TestHolderAsksForARootToken(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	ask := func(share string) (proto.Message, error) {
		return s.Do(&core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{
			{Verb: engine.Write, Path: "sys/generate-root/holder", Input: &conclavev1.StartRootRequest{Key: share, Operator: "alice"}},
		}})
	}
	for _, share := range []string{"", "x", strings.ToUpper(string(s.Init.Shares[0]))[:40]} {
		if _, err := ask(share); !fault.Is(err, fault.Invalid) {
			t.Errorf("without a share that counts: %v", err)
		}
	}
	if out, err := ask(string(s.Init.Shares[1])); err != nil || !out.(*conclavev1.RootStatus).Started {
		t.Errorf("a holder: %v, %v", out, err)
	}
}

func TestRekeyOfANamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	shares := s.NamespaceShares("team")
	s.Namespace = "team"
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 1, SecretThreshold: 1})
	if _, err := s.AgreeToRekey(s.Init.Shares[0], id); !fault.Is(err, fault.Invalid) {
		t.Errorf("a share of the cluster: %v", err)
	}
	var made *conclavev1.RekeyStatus
	for _, share := range shares[1:] {
		var err error
		if made, err = s.AgreeToRekey([]byte(share), id); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.VerifyRekey(made)
	s.Namespace = ""
	s.SealNamespace("team")
	if _, err := s.UnsealNamespace("team", shares[0]); !fault.Is(err, fault.Invalid) {
		t.Errorf("an old share: %v", err)
	}
	if out, err := s.UnsealNamespace("team", made.Keys[0]); err != nil || out.Sealed {
		t.Errorf("the new share: %v, %v", out, fault.Detail(err))
	}
	team.ExpectValue("of team")
}
