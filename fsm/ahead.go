package fsm

// A large batch is derived while it is applied: a second goroutine passes its changes to
// Deriver.Begin, in order. The state and its views are still published together.

const (
	// aheadFrom is the size of a batch, in changes, from which that pays for the goroutine.
	aheadFrom = 128
	// aheadStep is how many changes the goroutine gets at a time.
	aheadStep = 32
)

// ahead is the part of a batch that the deriver has got before its end.
type ahead struct {
	sent int
	// stopped says that an entry has changed the open area, which can alter the meaning of the
	// other changes at its index.
	stopped bool
	steps   chan []Applied // nil until the goroutine runs
	done    chan struct{}
}

// offer is called with all changes of the batch so far.
func (a *ahead) offer(d Deriver, changes []Applied) {
	if d == nil || a.stopped || len(changes) < max(aheadFrom, a.sent+aheadStep) {
		return
	}
	if a.steps == nil {
		steps, done := make(chan []Applied, MaxTxns/aheadStep), make(chan struct{})
		a.steps, a.done = steps, done
		go func() {
			defer close(done)
			for step := range steps {
				d.Begin(step)
			}
		}()
	}
	a.steps <- changes[a.sent:]
	a.sent = len(changes)
}

// finish waits for the goroutine, and prepares for the next batch.
func (a *ahead) finish() {
	if a.steps != nil {
		close(a.steps)
		<-a.done
	}
	*a = ahead{}
}
