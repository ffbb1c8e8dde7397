package logins

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/codec"
)

func TestHostWithoutPortMeansTheDefaultPort(t *testing.T) {
	named := AccountOn("web1", codec.Account{Host: "db", User: "shop"})
	for port, want := range map[string]bool{"": true, "5432": true, "6432": false} {
		replaced := AccountOn("web1", codec.Account{Kind: "postgresql", Host: "db", Port: port, User: "shop"})
		if got := Covers(replaced, named); got != want {
			t.Errorf("replaced at port %q: covered is %t", port, got)
		}
	}
}
