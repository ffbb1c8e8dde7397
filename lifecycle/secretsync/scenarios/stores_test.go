package scenarios_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical/infisicaltest"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestStoresThatLagAndFail(t *testing.T) {
	t.Parallel()
	for name, start := range destinationtest.StandIns {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, start(t))
			f.put("a", "1")
			f.add(f.settings())
			f.settle("current current:1")
			f.expect("a", "1")
			f.put("a", "2")
			f.failOver()
			f.settle("current current:1")
			f.expect("a", "2")
			f.JSON(engine.Delete, "secret/metadata/app/a", "")
			f.failOver()
			f.settle("current")
			f.expect("a", "")
		})
	}
}

// The first check follows the first write, and took a lagging read for a deletion.
func TestLaggingReadIsNoDrift(t *testing.T) {
	t.Parallel()
	store := destinationtest.Infisical(t)
	var written atomic.Bool
	store.Intercept(t, func(w http.ResponseWriter, r *http.Request, forward func()) {
		if written.Swap(r.Method == http.MethodPost && strings.HasSuffix(r.URL.Path, "/a")) {
			http.Error(w, `{"error": "NotFound"}`, http.StatusNotFound)
			return
		}
		forward()
	})
	f := setUpReliable(t, store)
	f.put("a", "1")
	f.add(f.settings())
	f.await("current current:1")
}

// The date was not sent, so a key vault that requires one denied every write.
func TestAzureGetsTheExpirationDate(t *testing.T) {
	t.Parallel()
	server := azuretest.Start(t)
	server.RequireExpiration()
	f := setUpReliable(t, destinationtest.OfAzure(t, server))
	f.put("a", "1")
	for day := range 2 {
		date := f.node.Now().AddDate(0, 1, day)
		f.Must(engine.Write, "secret/metadata/app/a", &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{Expires: timestamppb.New(date)}})
		if day == 0 {
			f.add(f.settings())
		}
		f.await("current current:1")
		if got, _ := server.Get("a"); got.Attributes.Expires != date.Unix() || server.Writes() != day+1 {
			t.Errorf("after %d writes: %+v", server.Writes(), got)
		}
	}
}

// Each retry opened another approval request.
func TestChangeOpensOneApprovalRequest(t *testing.T) {
	t.Parallel()
	server := infisicaltest.Start(t)
	server.RequireApproval()
	f := setUpReliable(t, destinationtest.OfInfisical(server))
	f.put("a", "1")
	f.add(f.settings())
	f.await("degraded failed:1")
	f.failOver()
	f.JSON(engine.Write, "sys/sync/out/check", "")
	f.await("degraded failed:1")
	if n := server.Approve(); n != 1 {
		t.Fatalf("%d approval requests", n)
	}
	f.await("current current:1")
	f.expect("a", "1")
}
