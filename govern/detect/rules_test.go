package detect

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/audit"
)

// Each response to an operator or a root token was parsed, which took a tenth of a read's CPU time.
func TestRepeatedUseOfRootIsNotParsed(t *testing.T) {
	t.Parallel()
	s, start := newRules(nil, "n1"), time.Unix(1_800_000_000, 0)
	for _, x := range []struct {
		kind, id string
		after    time.Duration
		parsed   bool
		pending  int
	}{
		{"certificate", "c", 0, false, 0},
		{"token", "a", time.Millisecond, true, 1},
		{"token", "a", 2 * time.Millisecond, false, 1},
		{"token", "b", 3 * time.Millisecond, true, 2},
		{"token", "b", time.Second, true, 2},
	} {
		r := &audit.Record{
			Time: start.Add(x.after), Kind: audit.Response, Verb: "write", Path: "secret/data/app", Mount: "secret/", Decision: "allowed",
			Identity: audit.Identity{Kind: x.kind, ID: x.id}, Policies: []string{"root"},
		}
		s.take(r.AppendJSON(nil))
		if parsed := s.latest.Equal(r.Time); parsed != x.parsed || len(s.pending) != x.pending {
			t.Errorf("%+v: parsed %v, %d detections", x, parsed, len(s.pending))
		}
	}
}
