package state

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Cache keeps what was worked out from records together with their revisions, so that it is right
// by construction: whoever asks names the revisions that count. What was not asked for the longest
// goes first. The zero value is ready.
type Cache[K, S comparable, T any] struct {
	mu      sync.Mutex
	entries *simplelru.LRU[K, entry[S, T]] // nil while there are none
}

type entry[S comparable, T any] struct {
	at    S
	value T
}

// Key names a record of a namespace.
type Key struct{ Namespace, Path string }

// Key names a record of the view's namespace.
func (v *View) Key(path string) Key { return Key{v.home.id, path} }

// maxCached bounds the memory of a cache.
const maxCached = 10_000

// Get returns what was worked out from the records as they are at this stamp.
func (c *Cache[K, S, T]) Get(key K, at S) (value T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		return value, false
	}
	e, ok := c.entries.Get(key)
	return e.value, ok && e.at == at
}

// Put keeps a value until the stamp of its key is another.
func (c *Cache[K, S, T]) Put(key K, at S, value T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, _ = simplelru.NewLRU[K, entry[S, T]](maxCached, nil) // fails for sizes below 1 alone
	}
	c.entries.Add(key, entry[S, T]{at, value})
}

// Keep forgets what belongs to namespaces that are not open.
func (c *Cache[K, S, T]) Keep(open func(namespace string) bool) {
	c.drop(func(key K, _ S) bool { return !open(namespaceOf(key)) })
}

func (c *Cache[K, S, T]) drop(obsolete func(K, S) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		return
	}
	for _, key := range c.entries.Keys() {
		if e, _ := c.entries.Peek(key); obsolete(key, e.at) {
			c.entries.Remove(key)
		}
	}
}

// namespaceOf is the one that a key of a cache belongs to. What the keys of the cluster decide
// belongs to the root namespace.
func namespaceOf(key any) string {
	switch key := key.(type) {
	case Key:
		return key.Namespace
	case interface{ Home() string }:
		return key.Home()
	case string:
		return key
	}
	return ""
}
