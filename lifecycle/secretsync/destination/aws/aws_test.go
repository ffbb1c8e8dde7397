package aws

import (
	"testing"

	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	destinationtest.Run(t, Kind, destinationtest.AWS)
}
