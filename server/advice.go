package server

import (
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/internal/span"
)

// maxScrapeInterval is the time after which Prometheus considers a sample stale.
const maxScrapeInterval = 5 * time.Minute

// facts must not touch the disk, because a node with a stalled disk still reports its status.
func (n *node) facts() (f core.NodeFacts) {
	f.Scraped = time.Since(time.Unix(n.scraped.Load(), 0)) < maxScrapeInterval
	if begins := n.auditShortened.Load(); begins != nil && !begins.IsZero() {
		f.Advice = append(f.Advice, fmt.Sprintf("the audit log of %s has reached audit.max_size, and goes back only to %s instead of %s; "+
			"raise the limit, or keep records elsewhere with 'conclave audit sink create'", n.cfg.NodeID, span.Date(*begins), span.String(n.cfg.audit.retention.MaxAge)))
	}
	return f
}
