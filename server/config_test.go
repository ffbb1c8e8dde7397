package server

import (
	"testing"
	"time"
)

// certificate_ttl had another parser than audit.max_age, and rejected days.
func TestDurationsCanHaveDays(t *testing.T) {
	t.Parallel()
	c := Config{NodeID: "n1", DataDir: t.TempDir(), Advertise: "127.0.0.1", CertificateTTL: "30d"}
	if err := c.Check(); err != nil || c.certificateTTL != 720*time.Hour {
		t.Errorf("got %v, %v", c.certificateTTL, err)
	}
}
