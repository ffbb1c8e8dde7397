package readers

import (
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// A job reads a secret and signs off before its node has reported the read.
func TestEarlierReadDoesNotUndoSignOff(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		seen   *peerv1.Reader
		listed bool
	}{
		"an earlier read":           {&peerv1.Reader{Id: "job", Last: start.Unix() - 5}, false},
		"a read in the same second": {&peerv1.Reader{Id: "job", Last: start.Unix()}, false},
		"a later read":              {&peerv1.Reader{Id: "job", Last: start.Unix() + 1}, true},
		"a confirmation":            {&peerv1.Reader{Id: "job", Last: start.Unix(), Confirms: true}, true},
		"another reader":            {&peerv1.Reader{Id: "other", Last: start.Unix() - 5}, true},
	} {
		r := &peerv1.ReadersRecord{Readers: []*peerv1.Reader{{Id: "job", Confirms: true}}}
		depart(r, &peerv1.Reader{Id: "job", Last: start.Unix()})
		if add(r, c.seen); (len(current(nil, r.Readers, start)) > 0) != c.listed {
			t.Errorf("after %s, the readers are %v", name, r.Readers)
		}
	}
}
