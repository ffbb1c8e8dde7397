package phrase

import (
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestCodesOfReleasedMessages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind          fault.Kind
		message, want string
	}{
		{fault.NotFound, "no mount takes read at sys/search; 'conclave mount list' shows the mounts", "no_route map[path:sys/search]"},
		{fault.NotFound, "no mount takes read at secret/a: secrets of this mount are at secret/data/a; 'conclave kv' knows that by itself", "no_route map[path:secret/a]"},
		{fault.NotFound, `unsupported path sys/teams: the mount "sys/" has no read endpoint there`, "no_route map[path:sys/teams]"},
		{fault.Invalid, "secrets of this mount must have metadata that is missing here: class, owner", "labels_missing map[labels:class,owner]"},
		{fault.Unauthenticated, "the token is revoked by the break-glass order bg-1; log in again", "breakglass_order map[order:bg-1]"},
		{fault.Precondition, "12 leases are still ending, and their credentials may still work", "leases_ending map[remaining:12]"},
		// A caller chooses paths, and must not be able to choose a code with them.
		{fault.NotFound, "there is no secret at secret/encryption key not found", " map[]"},
		{fault.Denied, `permission denied: no policy allows read on "a requires approval by b; send it as a single request"`, " map[]"},
		{fault.Invalid, "encryption key not found", " map[]"},
	} {
		code, details := CodeOf(c.kind, c.message)
		if got := fmt.Sprintf("%s %v", code, details); got != c.want {
			t.Errorf("%s: got %q, want %q", c.message, got, c.want)
		}
	}
}
