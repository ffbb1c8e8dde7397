package govern_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/kubeapi/kubeapitest"
	"github.com/conclave-secrets/conclave/internal/order"
)

func TestOrderForANodeSuspendsTheJoinRule(t *testing.T) {
	t.Parallel()
	r, api := scenario.NewIncident(t), kubeapitest.Start(t)
	r.Core.JoinRule.Review = api.Client.Review
	r.Node.RaftServers = []cluster.Server{{ID: "n1.1", Voter: true, Leader: true}}
	propose := func() string {
		rule := &conclavev1.JoinRule{ServiceAccountNamespace: "vault", ServiceAccountName: "nodes", NodeIds: []string{"p-0", "p-1"}}
		return r.Must(engine.Write, "sys/join-rule/attempt", rule).(*conclavev1.JoinRuleConsentStatus).Nonce
	}
	share := func(id string, n int) error {
		_, err := r.Do(r.Request(engine.Write, "sys/join-rule/update", &conclavev1.CeremonyShare{Nonce: id, Key: string(r.Init.Shares[n])}))
		return err
	}
	agree := func() {
		if id := propose(); share(id, 0) != nil || share(id, 1) != nil {
			t.Fatal("the shares were rejected")
		}
	}
	join := func(name, want string) {
		t.Helper()
		_, err := r.Do(r.Request(engine.Write, "sys/join", &conclavev1.JoinRequest{
			Secret: api.Token(kubeapi.Pod{Namespace: "vault", ServiceAccount: "nodes", Name: name, UID: "uid"}, "conclave-join"),
			NodeId: name, CertificateRequest: scenario.CSR(t), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3", Format: member.NewestFormat,
		}))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Fatalf("%s: got the error %v, want %q", name, err, want)
		}
	}
	agree()
	join("p-0", "")
	pending := propose()
	if err := share(pending, 0); err != nil {
		t.Fatal(err)
	}

	said := r.Propose(scenario.Statement("node=p-0", order.Revoke, order.Rotate))
	r.Alice.Approve(said)
	r.Bob.Approve(said)
	join("p-1", "suspended")
	if !strings.Contains(r.AuditText(), "sys/join-rule/suspended") { // the events of a job were dropped
		t.Error("the audit log lacks the suspension")
	}
	if share(pending, 1) == nil {
		t.Error("a ceremony from before the order can end the suspension")
	}
	agree()
	join("p-1", "")
	join("p-0", "was removed")
}
