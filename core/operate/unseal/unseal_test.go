package unseal

import "testing"

// A request that arrived while the node was being sealed stayed queued. It then discarded the
// shares of the next unseal, or sealed the node after the unseal had succeeded.
func TestSealingSettlesEveryEarlierRequest(t *testing.T) {
	var u *Unsealer
	u = New(nil, Config{ForgetShares: func() { u.sealSoon() }})
	u.Seal()
	select {
	case <-u.SealRequests():
		t.Error("the sealed node still has a request to seal")
	default:
	}
}
