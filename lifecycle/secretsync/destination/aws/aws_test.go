package aws

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	destinationtest.Run(t, Kind, destinationtest.AWS)
}

func TestAccount(t *testing.T) {
	t.Parallel()
	settings := destinationtest.AWS(t).Settings
	if env := cloudtest.Real(t, "AWS_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"); env != nil {
		settings = &conclavev1.SyncDestination{Store: "aws", Region: env["AWS_REGION"], ClientId: env["AWS_ACCESS_KEY_ID"], Secret: env["AWS_SECRET_ACCESS_KEY"]}
	}
	destinationtest.RunAccount(t, Kind, settings)
}
