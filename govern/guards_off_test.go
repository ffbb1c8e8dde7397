//go:build faults || lint

package govern_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// The random test must find the faults that it exists for. This test is not parallel, because the
// switches are global.
func TestRandomSequencesFindUnguardedRoutes(t *testing.T) {
	defer inject.Set()
	for switches, wanted := range map[string]map[step]string{
		"granting-routes":                 {"write auth/token/create-orphan": "leak"},
		"granting-routes indirect-orders": {sendToMine: "leak"},
		"indirect-orders":                 {"write sys/rotation/rotate/secret/ci/prod": "change", "delete sys/mounts/secret": "change", "restore": "change", deleteTheirs: "change"},
	} {
		inject.Set(strings.Fields(switches)...)
		intrude(t, 1, 3000, func(harm string, steps []step) bool {
			maps.DeleteFunc(wanted, func(s step, want string) bool { return slices.Contains(steps, s) && strings.Contains(harm, want) })
			return len(wanted) > 0
		})
		if len(wanted) > 0 {
			t.Errorf("without %s, it does not find %v", switches, wanted)
		}
	}
}
