package state

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
)

// Cache keeps what was worked out from records together with their revisions, so that it is right
// by construction: callers name the revisions that count. A hit takes no lock, and usually writes
// nothing. A full cache evicts by the CLOCK algorithm. The zero value is ready.
type Cache[K, S comparable, T any] struct {
	table atomic.Pointer[[buckets]atomic.Pointer[entry[K, S, T]]] // nil until the first Put

	mu   sync.Mutex // for changes
	size int
	hand int // the bucket in which eviction continues
}

// entry is a link in the chain of a bucket. A removed entry still leads to the rest of the chain,
// because a reader may be on it.
type entry[K, S comparable, T any] struct {
	key   K
	at    S
	value T
	used  atomic.Bool // since the hand passed it
	next  atomic.Pointer[entry[K, S, T]]
}

// Key names a record of a namespace.
type Key struct{ Namespace, Path string }

// Key names a record of the view's namespace.
func (v *View) Key(path string) Key { return Key{v.home.id, path} }

const (
	// maxCached bounds the memory of a cache.
	maxCached = 10_000
	buckets   = 1 << 12
)

var cacheSeed = maphash.MakeSeed()

// Get returns what was worked out from the records as they are at this stamp.
func (c *Cache[K, S, T]) Get(key K, at S) (value T, ok bool) {
	table := c.table.Load()
	if table == nil {
		return value, false
	}
	for e := table[maphash.Comparable(cacheSeed, key)%buckets].Load(); e != nil; e = e.next.Load() {
		if e.key == key {
			if !e.used.Load() {
				e.used.Store(true)
			}
			return e.value, e.at == at
		}
	}
	return value, false
}

// Put keeps a value until the stamp of its key is another.
func (c *Cache[K, S, T]) Put(key K, at S, value T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.table.Load() == nil {
		c.table.Store(new([buckets]atomic.Pointer[entry[K, S, T]]))
	}
	table, added := c.table.Load(), &entry[K, S, T]{key: key, at: at, value: value}
	bucket := &table[maphash.Comparable(cacheSeed, key)%buckets]
	added.next.Store(bucket.Load())
	bucket.Store(added)
	c.size++
	c.unlink(&added.next, func(e *entry[K, S, T]) bool { return e.key == key })
	for ; c.size > maxCached; c.hand = (c.hand + 1) % buckets {
		c.unlink(&table[c.hand], func(e *entry[K, S, T]) bool { return c.size > maxCached && e != added && !e.used.Swap(false) })
	}
}

// unlink removes entries from a chain. It is called with mu held.
func (c *Cache[K, S, T]) unlink(link *atomic.Pointer[entry[K, S, T]], remove func(*entry[K, S, T]) bool) {
	for e := link.Load(); e != nil; e = e.next.Load() {
		if remove(e) {
			link.Store(e.next.Load())
			c.size--
		} else {
			link = &e.next
		}
	}
}

// Keep forgets what belongs to namespaces that are not open.
func (c *Cache[K, S, T]) Keep(open func(namespace string) bool) {
	c.drop(func(key K, _ S) bool { return !open(namespaceOf(key)) })
}

func (c *Cache[K, S, T]) drop(obsolete func(K, S) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.size == 0 {
		return
	}
	table, remove := c.table.Load(), func(e *entry[K, S, T]) bool { return obsolete(e.key, e.at) }
	for i := range table {
		c.unlink(&table[i], remove)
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
