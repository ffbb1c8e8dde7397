package access

import (
	"context"
	"encoding/json"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/failover"
)

// followFailover switches to the cluster that has replaced the invitation's, under the conditions
// that apply to a saved context. The invitation's CA verifies the cluster that names its successor.
func (a *acceptance) followFailover() (followed bool) {
	former := pairReport(a.c.Context(), a.cluster)
	if former.Partner == nil {
		return false
	}
	config := a.config
	config.Cluster, config.Addresses, config.CA = former.Partner.ID, former.Partner.Addresses, ca.EncodeCertificates(former.Partner.CA)
	partner, err := client.New(config)
	if err != nil {
		return false
	}
	successor := pairReport(a.c.Context(), partner)
	if !successor.Serving || successor.Detached || successor.Epoch < former.Epoch {
		_ = partner.Close()
		return false
	}
	_ = a.cluster.Close()
	a.config, a.cluster = config, partner
	a.c.PrintErrln(cli.Printable("The cluster has failed over to " + config.Addresses[0] + "."))
	return true
}

// pairReport returns an empty report if the cluster sends none.
func pairReport(ctx context.Context, cluster *client.Client) (report failover.Report) {
	var header metadata.MD
	ctx = metadata.AppendToOutgoingContext(ctx, failover.RequestHeader, "true")
	_, _ = cluster.Sys().Status(ctx, new(conclavev1.StatusRequest), grpc.Header(&header))
	if sent := header[failover.Header]; len(sent) > 0 {
		_ = json.Unmarshal([]byte(sent[0]), &report)
	}
	return report
}
