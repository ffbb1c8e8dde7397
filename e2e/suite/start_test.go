//go:build accept && linux

package suite

import (
	"regexp"
	"strconv"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// Every command pays for the package variables of the whole binary. Regular expressions with long
// repetitions were most of them.
func TestCommandsAllocateLittleAtTheirStart(t *testing.T) {
	t.Parallel()
	const limit = 7 << 20
	c := command(t, harness.Binary(t, harness.Build{}), "version")
	c.Env = append(c.Env, "GODEBUG=inittrace=1")
	trace, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, trace)
	}
	total := 0
	for _, m := range regexp.MustCompile(`, (\d+) bytes,`).FindAllSubmatch(trace, -1) {
		n, _ := strconv.Atoi(string(m[1]))
		total += n
	}
	if total == 0 || total > limit {
		t.Errorf("packages allocate %d bytes before main, want at most %d; use internal/lazyregexp or sync.OnceValue\n%s", total, limit, trace)
	}
}
