package enginetest

import (
	"reflect"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
)

// cache shares parsed values between requests, as a node does. Records are immutable, so their
// addresses identify their revisions.
type cache struct {
	mu      sync.Mutex
	entries map[*engine.Record]map[reflect.Type]*parsed
}

type parsed struct {
	value any
	parse func(*engine.Record) (any, error) // of the latest request
}

func (c *cache) Parsed(tx engine.Tx, path string, as reflect.Type, parse func(*engine.Record) (any, error)) (any, bool, error) {
	r, ok, err := tx.Get(path)
	if err != nil || !ok {
		return nil, false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.entries[r][as]; p != nil {
		p.parse = parse
		return p.value, true, nil
	}
	value, err := parse(r)
	if err != nil {
		return nil, true, err
	}
	if c.entries == nil {
		c.entries = map[*engine.Record]map[reflect.Type]*parsed{}
	}
	if c.entries[r] == nil {
		c.entries[r] = map[reflect.Type]*parsed{}
	}
	c.entries[r][as] = &parsed{value, parse}
	return value, true, nil
}

// intact reports whether the cached values of the records that a transaction has read equal fresh
// ones.
func (c *cache) intact(tx *Tx) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for path := range tx.Guards {
		r, _ := tx.records.Get(path)
		for _, p := range c.entries[r.Record] {
			if fresh, err := p.parse(r.Record); err != nil || !equal(fresh, p.value) {
				return false
			}
		}
	}
	return true
}

func equal(a, b any) bool {
	if _, ok := a.(interface{ BuiltLater() }); ok {
		return true
	}
	if m, ok := a.(proto.Message); ok {
		return proto.Equal(m, b.(proto.Message))
	}
	return reflect.DeepEqual(a, b)
}
