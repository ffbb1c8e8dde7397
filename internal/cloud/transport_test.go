package cloud_test

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud"
)

// The transports cannot connect here, so nothing is sent even if the guard is broken.
func TestTestsCannotLeaveTheMachine(t *testing.T) {
	t.Parallel()
	if kind, address, child := strings.Cut(os.Getenv("GUARDED_REQUEST"), " "); child {
		transport := cloud.Direct()
		if kind == "seal" {
			transport, _ = cloud.TLSFiles{}.Transport()
		}
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			t.Log("dialed")
			return nil, net.ErrClosed
		}
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		_, _, _ = cloud.Send(cloud.Client(transport).Transport, r) // a credential chain ignores the error too
		return
	}
	for request, allowed := range map[string]bool{
		"direct http://127.0.0.1": true, "seal https://localhost": true,
		"direct http://outside.invalid": false, "seal http://outside.invalid": false, "seal https://outside.invalid": false,
	} {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		child.Env = []string{"GUARDED_REQUEST=" + request}
		out, err := child.CombinedOutput()
		if (err == nil) != allowed || bytes.Contains(out, []byte("dialed")) != allowed {
			t.Errorf("%s: %v\n%s", request, err, out)
		}
	}
}
