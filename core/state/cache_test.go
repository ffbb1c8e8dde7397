package state

import (
	"sync"
	"testing"
)

// A full cache began anew, so that with more callers than it holds everybody was worked out again
// and again. What is in use stays.
func TestCachesKeepWhatIsInUse(t *testing.T) {
	t.Parallel()
	var d Cache[int, int, int]
	for i := range 3 * maxCached {
		d.Put(i, 0, i)
		if _, ok := d.Get(0, 0); !ok {
			t.Fatalf("the one that everybody asks for is gone after %d others", i)
		}
	}
	if n := d.size; n != maxCached {
		t.Errorf("the cache holds %d entries", n)
	}
}

func TestCacheHitsTakeNoLock(t *testing.T) {
	t.Parallel()
	var c Cache[string, int, int]
	c.Put("key", 1, 10)
	c.Put("key", 2, 20)
	c.mu.Lock()
	defer c.mu.Unlock()
	if value, ok := c.Get("key", 2); !ok || value != 20 || c.size != 1 {
		t.Errorf("got %d, %v from %d entries", value, ok, c.size)
	}
	if _, ok := c.Get("key", 1); ok {
		t.Error("the replaced stamp is a hit")
	}
}

func TestCacheReturnsTheValueOfTheStampDuringChanges(t *testing.T) {
	t.Parallel()
	var c Cache[int, int, [2]int]
	var group sync.WaitGroup
	for stamp := range 4 {
		group.Go(func() {
			for key := range 2 * maxCached {
				c.Put(key, stamp, [2]int{key, stamp})
				if value, ok := c.Get(key/2, stamp); ok && value != [2]int{key / 2, stamp} {
					t.Errorf("key %d at %d has the value %v", key/2, stamp, value)
				}
			}
		})
	}
	group.Wait()
	if c.Keep(func(string) bool { return false }); c.size != 0 {
		t.Errorf("%d entries are left", c.size)
	}
}
