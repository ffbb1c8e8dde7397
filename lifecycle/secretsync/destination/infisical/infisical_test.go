package infisical

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	destinationtest.Run(t, Kind, destinationtest.Infisical)
}

func TestAccount(t *testing.T) {
	t.Parallel()
	settings := destinationtest.Infisical(t).Settings
	if v := cloudtest.Real(t, "INFISICAL_URL", "INFISICAL_PROJECT_ID", "INFISICAL_ENVIRONMENT", "INFISICAL_CLIENT_ID", "INFISICAL_CLIENT_SECRET"); v != nil {
		settings = &conclavev1.SyncDestination{
			Url:                v["INFISICAL_URL"],
			ProjectId:          v["INFISICAL_PROJECT_ID"],
			ProjectEnvironment: v["INFISICAL_ENVIRONMENT"],
			ClientId:           v["INFISICAL_CLIENT_ID"],
			Secret:             v["INFISICAL_CLIENT_SECRET"],
		}
	}
	destinationtest.RunAccount(t, Kind, settings)
}
