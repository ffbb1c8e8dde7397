package directory

import (
	"maps"
	"sync"
	"time"
)

// avoidFor is how long a server that has failed is tried last.
const avoidFor = time.Minute

// outages belongs to the process, because a Client lasts for one request.
var outages = outageLog{failed: map[string]time.Time{}}

type outageLog struct {
	mu     sync.Mutex
	failed map[string]time.Time
}

func (l *outageLog) note(key string, failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if delete(l.failed, key); failed {
		maps.DeleteFunc(l.failed, func(_ string, at time.Time) bool { return time.Since(at) > avoidFor })
		l.failed[key] = time.Now()
	}
}

// last returns the time of a recent failure in Unix nanoseconds, or 0.
func (l *outageLog) last(key string) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at := l.failed[key]; time.Since(at) <= avoidFor {
		return at.UnixNano()
	}
	return 0
}
