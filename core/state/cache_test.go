package state

import "testing"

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
	if n := d.entries.Len(); n != maxCached {
		t.Errorf("the cache holds %d entries", n)
	}
}
