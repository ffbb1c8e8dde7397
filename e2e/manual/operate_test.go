//go:build accept && linux

package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testnet"
)

// The commands of docs/operate/deploy.md, and no others, turn three processes into a cluster.
func TestOperateCommands(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s = s.with("DIR="+s.dir, "NET="+testnet.Reserve())
	// The page leaves its nodes running. The leader learns that a node serves after a moment.
	const (
		before = "trap 'jobs -p | xargs -r kill; wait' EXIT\nset -x\n"
		after  = `
serving() { [[ $(conclave operator members -o json | grep -c '"state": "serving"') == 3 ]]; }
for _ in {1..300}; do serving && exit; sleep 0.2; done
conclave operator members
exit 1`
	)
	stdout, trace, code := s.try(before + strings.Join(blocks(t, "docs/operate/deploy.md"), "\n") + after)
	if code != 0 {
		logs, _, _ := s.try("tail -n 5 n?.log")
		t.Fatalf("exit code %d\n%s\n%s\n%s", code, stdout, trace, logs)
	}
	if !regexp.MustCompile(`(?m)^\s*password\s+s3cret$`).MatchString(stdout) {
		t.Errorf("the secret was not read back:\n%s", stdout)
	}
}
