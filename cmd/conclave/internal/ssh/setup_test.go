package ssh

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestSetupDoesNotOfferARevokedCA(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Connect(t, clienttest.Start(t, 1).Config)
	if err := newSetup(defaultMount).apply(t.Context(), cluster); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Call(t.Context(), "write", "ssh/issuer/default/revoke", nil); err != nil {
		t.Fatal(err)
	}
	if err := newSetup(defaultMount).apply(t.Context(), cluster); err == nil || !strings.Contains(err.Error(), "is revoked") {
		t.Errorf("got %v", err)
	}
}
