//go:build accept && linux

package awsengine

import (
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
)

func TestSnapshotHasTheNewRootKeyBeforeTheOldOneIsDeleted(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		directory, saved := s.TempDir(), map[string]string{}
		s.write("sys/snapshots/schedule", toJSON(map[string]any{"directory": directory, "interval": "1h", "keep": 5}))
		s.aws.Set(iamtest.Behavior{Around: func(action string, _ url.Values, perform func()) bool {
			saved[action] = strings.Join(must(filepath.Glob(filepath.Join(directory, "*"))), " ")
			perform()
			return true
		}})
		s.write("aws/config/rotate-root", "")
		if len(saved["DeleteAccessKey"]) <= len(saved["CreateAccessKey"]) {
			s.Errorf("the snapshots at each action: %v", saved)
		}
	})
}
