package joinrule

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

func FuzzClaimedPod(f *testing.F) {
	f.Add("a.e30.c")
	f.Add("..")
	f.Fuzz(func(t *testing.T, token string) {
		if claimedPod(token) != (kubeapi.Pod{}) && strings.Count(token, ".") != 2 {
			t.Error("a text that is no JWT names a pod")
		}
	})
}
