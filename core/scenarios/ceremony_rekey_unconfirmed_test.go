package scenarios_test

import (
	"strings"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// rekeyAlarm is a node that reports the alarm of a rekey.
type rekeyAlarm struct {
	*scenario.Node
	text atomic.Value
}

func (n *rekeyAlarm) Alarm(key, text string) {
	if key == "rekey" {
		n.text.Store(text)
	}
}

func (n *rekeyAlarm) ActiveAlarms() []cluster.Alarm {
	text, _ := n.text.Load().(string)
	return []cluster.Alarm{{ID: "rekey", Message: text}}
}

func setUpAlarming(t *testing.T) *scenario.Stage {
	s := scenario.New(t)
	s.Core.Join(&rekeyAlarm{Node: s.Node})
	return s.Unseal()
}

// hasShares checks the generations, and that the alarm stands while they differ.
func hasShares(s *scenario.Stage, generation, confirmed uint32) {
	s.Helper()
	status, err := s.Core.Status(s.Context(), s.Request(engine.Read, "sys/status", new(conclavev1.StatusRequest)))
	if err != nil {
		s.Fatal(err)
	}
	v, _ := state.From(s.Node.FSM.State())
	shares, err := state.SharesOf(v)
	if err != nil || shares != (state.Shares{Generation: generation, Confirmed: confirmed}) {
		s.Fatalf("the shares are %+v, %v", shares, err)
	}
	if alarm := strings.Join(status.Alarms, " "); strings.Contains(alarm, "not confirmed") != shares.Unconfirmed() {
		s.Errorf("the shares are %+v, and the alarm is %q", shares, alarm)
	}
}

func showShare(s *scenario.Stage, share []byte) error {
	_, err := s.Do(s.Request(engine.Write, "sys/share/verify", &conclavev1.VerifyShareRequest{Share: share}))
	return err
}

func TestThresholdOfNewSharesConfirmsARekey(t *testing.T) {
	t.Parallel()
	give := func(s *scenario.Stage, path, id string, shares [][]byte) {
		for _, share := range shares[:2] {
			if _, err := s.SubmitShare(path, share, id); err != nil {
				s.Fatal(err)
			}
		}
	}
	for name, show := range map[string]func(s *scenario.Stage, shares [][]byte){
		"share verify": func(s *scenario.Stage, shares [][]byte) {
			for _, share := range [][]byte{shares[0], shares[0], shares[2]} {
				hasShares(s, 2, 1)
				if err := showShare(s, share); err != nil {
					s.Fatal(err)
				}
			}
		},
		"rekey verify": func(s *scenario.Stage, shares [][]byte) {
			give(s, "sys/rekey/verify", s.Op(engine.Read, "sys/rekey/verify", "")["nonce"].(string), shares)
		},
		"generate-root": func(s *scenario.Stage, shares [][]byte) {
			give(s, "sys/generate-root/update", s.Op(engine.Write, "sys/generate-root/attempt", "")["nonce"].(string), shares)
		},
		"a verified rekey": func(s *scenario.Stage, shares [][]byte) {
			give(s, "sys/rekey/update", s.StartRekey(&conclavev1.StartRekeyRequest{}), shares)
			s.Op(engine.Delete, "sys/rekey/init", "")
		},
		"unseal": func(s *scenario.Stage, shares [][]byte) {
			s.Run()
			if err := reopen(s, string(shares[0]), string(shares[1])); err != nil {
				s.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := setUpAlarming(t)
			shares := rekeyUnverified(s, s.Init.Shares)
			hasShares(s, 2, 1)
			show(s, shares)
			hasShares(s, 2, 2)
			if mayRekey(s, s.Init.Shares[0]) {
				t.Error("an old share still authorizes a rekey")
			}
		})
	}
}

func TestReplacedSharesOnlyAuthorizeARekey(t *testing.T) {
	t.Parallel()
	s := setUpAlarming(t)
	first := s.Init.Shares
	second := rekeyUnverified(s, first)
	_, began := s.Do(s.Request(engine.Write, "sys/generate-root/holder", &conclavev1.StartRootRequest{Key: string(first[0])}))
	_, agreed := s.SubmitShare("sys/generate-root/update", first[0], s.Op(engine.Write, "sys/generate-root/attempt", "")["nonce"].(string))
	_, verified := s.SubmitShare("sys/rekey/verify", first[0], "generation-2")
	for i, err := range []error{began, agreed, verified, showShare(s, first[0])} {
		if !fault.Is(err, fault.Invalid) {
			t.Errorf("use %d of a replaced share: %v", i, err)
		}
	}

	id := s.StartRekey(&conclavev1.StartRekeyRequest{})
	for _, share := range [][]byte{first[0], second[1]} {
		if out, err := s.AgreeToRekey(share, id); err != nil || out.Complete || out.Progress != 1 {
			t.Fatalf("one share of each generation: %v, %v", out, err)
		}
	}
	s.Op(engine.Delete, "sys/rekey/init", "")

	third := rekeyUnverified(s, first)
	hasShares(s, 3, 1)
	if mayRekey(s, second[0]) {
		t.Error("a share that was never confirmed authorizes a rekey after it was replaced")
	}
	rekeyUnverified(s, third)
	hasShares(s, 4, 3)
	if mayRekey(s, first[0]) {
		t.Error("a share of the first generation authorizes a rekey after the third was shown")
	}
}

func TestVerifiedRekeyByReplacedShares(t *testing.T) {
	t.Parallel()
	for _, foundMeanwhile := range []bool{false, true} {
		s := setUpAlarming(t)
		lost := rekeyUnverified(s, s.Init.Shares)
		id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 1, SecretThreshold: 1})
		_, _ = s.AgreeToRekey(s.Init.Shares[0], id)
		made, err := s.AgreeToRekey(s.Init.Shares[1], id)
		if err != nil {
			t.Fatal(err)
		}
		hasShares(s, 2, 1)
		want := uint32(3)
		if foundMeanwhile {
			_, _, want = showShare(s, lost[0]), showShare(s, lost[1]), 2
		}
		if _, err := s.SubmitShare("sys/rekey/verify", []byte(made.Keys[0]), made.VerificationNonce); fault.Is(err, fault.Precondition) != foundMeanwhile {
			t.Errorf("the lost shares were found: %v; verification: %v", foundMeanwhile, err)
		}
		hasShares(s, want, want)
	}
}
