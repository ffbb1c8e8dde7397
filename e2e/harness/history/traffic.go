package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// Traffic makes random calls through clients and records them. Few keys at a time are in use, so
// that calls meet, and new ones come all the while, so that calls with unknown outcome do not pile
// up.
type Traffic struct {
	Recorder *Recorder

	names  []string
	stores []*client.KV

	mu      sync.Mutex
	written map[string]int
}

// NewTraffic returns traffic without clients.
func NewTraffic() *Traffic { return &Traffic{Recorder: NewRecorder(), written: map[string]int{}} }

// Add adds a client, before the first call. The name stands in reports.
func (f *Traffic) Add(name string, kv *client.KV) {
	f.names, f.stores = append(f.names, name), append(f.stores, kv)
}

// Do is one call, through the client whose turn the worker's number is. It fits load.Start.
func (f *Traffic) Do(ctx context.Context, worker, i int) error {
	at := worker % len(f.stores)
	call := Call{
		Kind: []Kind{Get, Get, Get, Put, CAS, Delete}[rand.IntN(6)],
		Key:  fmt.Sprintf("k%d-%d", f.Recorder.Len()/1000, rand.IntN(10)), Value: fmt.Sprintf("%d-%d", worker, i), Expect: uint32(rand.IntN(6)),
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var err error
	f.Recorder.Do(worker, f.names[at], call, func() (answer Answer, told bool) {
		answer, told, err = ask(ctx, f.stores[at], call)
		if call.Kind != Get && answer.Version > 0 {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.written[f.names[at]]++
		}
		return answer, told
	})
	return err
}

// Written counts the acknowledged versions that a client has written.
func (f *Traffic) Written(name string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.written[name]
}

func ask(ctx context.Context, kv *client.KV, c Call) (Answer, bool, error) {
	var a Answer
	var v client.Version
	var err error
	switch c.Kind {
	case Get:
		var s *client.Secret
		if s, err = kv.Get(ctx, c.Key); err == nil {
			return Answer{Version: s.Version, Value: string(s.Bytes())}, true, nil
		}
	case Put:
		v, err = kv.Put(ctx, c.Key, client.Bytes([]byte(c.Value)))
	case CAS:
		v, err = kv.Put(ctx, c.Key, client.Bytes([]byte(c.Value)), client.CheckAndSet(c.Expect))
	case Delete:
		err = kv.Delete(ctx, c.Key)
	}
	a.Version = v.Number
	switch {
	case err == nil:
	case errors.Is(err, client.ErrNotFound):
		a.Result = Missing
	case errors.Is(err, client.ErrCheckAndSet):
		a.Result = Refused
	case errors.Is(err, client.ErrUnknown):
		a.Result = Unknown
	default:
		return a, false, err // certainly without effect
	}
	return a, true, nil
}
