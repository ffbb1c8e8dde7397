package server_test

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestUpgradeCheckQueriesEveryNode(t *testing.T) {
	t.Parallel()
	k := clienttest.Connect(t, start(t, t.TempDir(), 2).Config)
	testwait.Eventually(t, func() error {
		check := new(conclavev1.UpgradeCheck)
		output, err := k.Call(t.Context(), "read", "sys/upgrade-check", nil)
		if err = errors.Join(err, protojson.Unmarshal(output, check)); err != nil {
			return err
		}
		if len(check.Nodes) != 2 || check.Threshold == 0 || check.Ready != (len(check.Problems) == 0) {
			return fmt.Errorf("the check is %v", check)
		}
		for _, n := range check.Nodes {
			if n.State != "serving" || n.Revision == 0 || n.Format == 0 {
				return fmt.Errorf("a node has no status: %v", n)
			}
		}
		return nil
	})
}
