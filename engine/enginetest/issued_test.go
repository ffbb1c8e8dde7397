package enginetest

import (
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

func TestRunChecksRevocation(t *testing.T) {
	t.Parallel()
	for revokes, want := range map[bool]string{true: "", false: "after all were revoked"} {
		revoked := func(call *engine.Call, _ *engine.Issued) (bool, error) {
			_, found, err := call.Tx.Get("revoked")
			return found, err
		}
		r, s := &recorder{TB: t}, newSuite(engine.Engine{Credentials: &engine.Credentials{
			Get: func(*engine.Call) (*engine.Entry, error) { return new(engine.Entry), nil },
			Issued: &engine.Issuance{
				Valid: func(call *engine.Call) iter.Seq2[*engine.Issued, error] {
					return func(yield func(*engine.Issued, error) bool) {
						if gone, _ := revoked(call, nil); !gone {
							yield(&engine.Issued{Name: "a", Serial: "1", Expires: call.Now.Add(time.Hour)}, nil)
						}
					}
				},
				Revoke: func(call *engine.Call, _ *engine.Issued) error {
					if revokes {
						call.Tx.Put("revoked", new(engine.Record))
					}
					return nil
				},
				Revoked:  revoked,
				Unstored: func(*engine.Call) ([]string, time.Duration, error) { return nil, 0, nil },
			},
		}})
		s.checkIssued(r)
		if got := strings.Join(r.failures, "\n"); (want == "") != (got == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want a failure about %q", got, want)
		}
	}
}
