package follower

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
)

// Until first contact both clusters send events, and a service could not tell which is the newer.
func TestEventsCarryTheEpoch(t *testing.T) {
	a, b, l := paired(t)
	epochs := make(chan uint64, 2)
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var event struct{ Epoch uint64 }
		if err := json.NewDecoder(r.Body).Decode(&event); err != nil {
			t.Error(err)
		}
		epochs <- event.Epoch
	}))
	defer service.Close()
	a.must("write", "sys/webhooks/ops", fields{"url": service.URL, "allow_loopback": true})
	b.catchesUp()
	l.cut(false)
	promoted := b.promote(true)

	sentBy := func(s local) uint64 {
		s.must("write", "sys/webhooks/ops/test", nil)
		if len(epochs) == 0 {
			t.Fatal("the service has got no event")
		}
		return <-epochs
	}
	if former, present := sentBy(a), sentBy(b); present != promoted.Epoch || former >= present {
		t.Errorf("the old primary sends the epoch %d and the new one %d; it was promoted in %d", former, present, promoted.Epoch)
	}
}
