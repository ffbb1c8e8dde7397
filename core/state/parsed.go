package state

import (
	"reflect"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/engine"
)

// Parsed is the engine.Cache of a node. Its values can be private keys, so it must not outlive
// their records: see Keep and Prune. The zero value is ready.
type Parsed struct {
	Cache[parsedKey, engine.Revision, any]
	// pruned is the state of the last Prune, which one goroutine calls. A request that still reads
	// an older state may add a value after that, and sets added.
	pruned engine.Revision
	added  atomic.Bool
}

type parsedKey struct {
	namespace, prefix, path string
	as                      reflect.Type
}

func (k parsedKey) Home() string { return k.namespace }

func (k parsedKey) revisionIn(v *View) engine.Revision {
	return engine.Revision{Epoch: v.state.Epoch(), Index: v.RevisionOf(k.prefix + k.path)}
}

// Parsed implements engine.Cache.
func (c *Parsed) Parsed(tx engine.Tx, path string, as reflect.Type, parse func(*engine.Record) (any, error)) (any, bool, error) {
	p, shared := tx.(*part)
	if shared && len(p.tx.writes) > 0 {
		_, buffered := p.tx.writes[p.tx.View.home.prefix+p.prefix+path]
		shared = !buffered
	}
	var key parsedKey
	var at engine.Revision
	if shared {
		key = parsedKey{p.tx.View.home.id, p.prefix, path, as}
		at = key.revisionIn(p.tx.View)
		if value, ok := c.Get(key, at); ok {
			p.tx.Guard(p.prefix + path)
			return value, true, nil
		}
	}
	r, ok, err := tx.Get(path)
	if err != nil || !ok {
		return nil, false, err
	}
	value, err := parse(r)
	if err == nil && shared {
		c.Put(key, at, value)
		c.added.Store(true)
	}
	return value, true, err
}

// Prune drops the values whose records have changed or are gone.
func (c *Parsed) Prune(root *View) {
	if !c.added.Swap(false) && root.Revision() == c.pruned {
		return
	}
	c.pruned = root.Revision()
	c.drop(func(key parsedKey, at engine.Revision) bool {
		v, open := root.In(key.namespace)
		return !open || key.revisionIn(v) != at
	})
}
