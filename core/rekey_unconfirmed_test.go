package core_test

import (
	"strings"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// rekeyAlarm is a node that reports the alarm of a rekey.
type rekeyAlarm struct {
	*alone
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

func setUpAlarming(t *testing.T) *stage {
	s := setUp(t)
	s.core.Join(&rekeyAlarm{alone: s.node})
	return s.unseal()
}

// hasShares checks the generations, and that the alarm stands while they differ.
func (s *stage) hasShares(generation, confirmed uint32) {
	s.Helper()
	status, err := s.core.Status(s.Context(), s.request(engine.Read, "sys/status", new(conclavev1.StatusRequest)))
	if err != nil {
		s.Fatal(err)
	}
	v, _ := state.From(s.node.fsm.State())
	shares, err := state.SharesOf(v)
	if err != nil || shares != (state.Shares{Generation: generation, Confirmed: confirmed}) {
		s.Fatalf("the shares are %+v, %v", shares, err)
	}
	if alarm := strings.Join(status.Alarms, " "); strings.Contains(alarm, "not confirmed") != shares.Unconfirmed() {
		s.Errorf("the shares are %+v, and the alarm is %q", shares, alarm)
	}
}

func (s *stage) showShare(share []byte) error {
	_, err := s.do(s.request(engine.Write, "sys/share/verify", &conclavev1.VerifyShareRequest{Share: share}))
	return err
}

func TestThresholdOfNewSharesConfirmsARekey(t *testing.T) {
	t.Parallel()
	give := func(s *stage, path, id string, shares [][]byte) {
		for _, share := range shares[:2] {
			if _, err := s.holder(path, share, id); err != nil {
				s.Fatal(err)
			}
		}
	}
	for name, show := range map[string]func(s *stage, shares [][]byte){
		"share verify": func(s *stage, shares [][]byte) {
			for _, share := range [][]byte{shares[0], shares[0], shares[2]} {
				s.hasShares(2, 1)
				if err := s.showShare(share); err != nil {
					s.Fatal(err)
				}
			}
		},
		"rekey verify": func(s *stage, shares [][]byte) {
			give(s, "sys/rekey/verify", s.op(engine.Read, "sys/rekey/verify", "")["nonce"].(string), shares)
		},
		"generate-root": func(s *stage, shares [][]byte) {
			give(s, "sys/generate-root/update", s.op(engine.Write, "sys/generate-root/attempt", "")["nonce"].(string), shares)
		},
		"a verified rekey": func(s *stage, shares [][]byte) {
			give(s, "sys/rekey/update", s.rekey(&conclavev1.StartRekeyRequest{RequireVerification: true}), shares)
			s.op(engine.Delete, "sys/rekey/init", "")
		},
		"unseal": func(s *stage, shares [][]byte) {
			s.Run()
			if err := s.reopen(string(shares[0]), string(shares[1])); err != nil {
				s.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := setUpAlarming(t)
			shares := s.rekeyBy(s.init.Shares)
			s.hasShares(2, 1)
			show(s, shares)
			s.hasShares(2, 2)
			if s.mayRekey(s.init.Shares[0]) {
				t.Error("an old share still authorizes a rekey")
			}
		})
	}
}

func TestReplacedSharesOnlyAuthorizeARekey(t *testing.T) {
	t.Parallel()
	s := setUpAlarming(t)
	first := s.init.Shares
	second := s.rekeyBy(first)
	_, began := s.do(s.request(engine.Write, "sys/generate-root/holder", &conclavev1.StartRootRequest{Key: string(first[0])}))
	_, agreed := s.holder("sys/generate-root/update", first[0], s.op(engine.Write, "sys/generate-root/attempt", "")["nonce"].(string))
	_, verified := s.holder("sys/rekey/verify", first[0], "generation-2")
	for i, err := range []error{began, agreed, verified, s.showShare(first[0])} {
		if !fault.Is(err, fault.Invalid) {
			t.Errorf("use %d of a replaced share: %v", i, err)
		}
	}

	id := s.rekey(&conclavev1.StartRekeyRequest{})
	for _, share := range [][]byte{first[0], second[1]} {
		if out, err := s.agree(share, id); err != nil || out.Complete || out.Progress != 1 {
			t.Fatalf("one share of each generation: %v, %v", out, err)
		}
	}
	s.op(engine.Delete, "sys/rekey/init", "")

	third := s.rekeyBy(first)
	s.hasShares(3, 1)
	if s.mayRekey(second[0]) {
		t.Error("a share that was never confirmed authorizes a rekey after it was replaced")
	}
	s.rekeyBy(third)
	s.hasShares(4, 3)
	if s.mayRekey(first[0]) {
		t.Error("a share of the first generation authorizes a rekey after the third was shown")
	}
}

func TestVerifiedRekeyByReplacedShares(t *testing.T) {
	t.Parallel()
	for _, foundMeanwhile := range []bool{false, true} {
		s := setUpAlarming(t)
		lost := s.rekeyBy(s.init.Shares)
		id := s.rekey(&conclavev1.StartRekeyRequest{SecretShares: 1, SecretThreshold: 1, RequireVerification: true})
		_, _ = s.agree(s.init.Shares[0], id)
		made, err := s.agree(s.init.Shares[1], id)
		if err != nil {
			t.Fatal(err)
		}
		s.hasShares(2, 1)
		want := uint32(3)
		if foundMeanwhile {
			_, _, want = s.showShare(lost[0]), s.showShare(lost[1]), 2
		}
		if _, err := s.holder("sys/rekey/verify", []byte(made.Keys[0]), made.VerificationNonce); fault.Is(err, fault.Precondition) != foundMeanwhile {
			t.Errorf("the lost shares were found: %v; verification: %v", foundMeanwhile, err)
		}
		s.hasShares(want, want)
	}
}
