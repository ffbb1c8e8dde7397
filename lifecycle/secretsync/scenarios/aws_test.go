package scenarios_test

import (
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestAWSKeyTagsAndReplicas(t *testing.T) {
	t.Parallel()
	server := smtest.Start(t)
	f := setUp(t, destinationtest.OfAWS(server))
	f.put("db", "first")
	in := f.settings()
	in.Destination.Tags = map[string]string{destination.Tag: "mine"}
	f.rejects("sys/sync/out", in, "reserved")
	in.Destination.KmsKeyId, in.Destination.Tags = "alias/shared", map[string]string{"team": "shop"}
	f.add(in)
	f.await("current current:1")
	for _, step := range [][2]string{{"Failed", "degraded failed:1"}, {"InSync", "current current:1"}} {
		server.Edit("db", func(s *sm.Secret) {
			if s.KMSKeyID != "alias/shared" || s.Tag("team") != "shop" {
				t.Errorf("the copy is %+v", s)
			}
			s.ReplicationStatus = []sm.Replica{{Region: "eu-north-1", Status: step[0]}}
		})
		f.Must(engine.Write, "sys/sync/out/check", new(conclavev1.SyncCheckRequest))
		if f.await(step[1]); !slices.Equal(f.copies("out")[0].Replicas, []string{"eu-north-1"}) {
			t.Errorf("the copies are %v", f.copies("out"))
		}
	}
	f.remove(true)
	f.expect("db", "")
}
