package agent

import (
	"context"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// farewell is how long the revocation of leases may take at the end.
const farewell = 10 * time.Second

// feed is the side of Run and Serve that faces the cluster. Its followers deliver reports, and it
// tells the cluster what the program uses.
type feed struct {
	cluster *client.Client
	log     func(format string, args ...any)
	reports chan report
	uses    chan map[string]use // by the path of the read
	workers sync.WaitGroup
}

func newFeed(cluster *client.Client, log func(format string, args ...any)) feed {
	return feed{cluster: cluster, log: log, reports: make(chan report), uses: make(chan map[string]use, 1)}
}

// revokeAll revokes the leases that are not nil, and waits for all workers.
func (f *feed) revokeAll(leases []*client.Lease) {
	for _, l := range leases {
		if l != nil {
			f.workers.Go(func() { f.revoke(l) })
		}
	}
	f.workers.Wait()
}

func (f *feed) revoke(l *client.Lease) {
	ctx, cancel := context.WithTimeout(context.Background(), farewell)
	defer cancel()
	if err := l.Revoke(ctx); err != nil {
		f.log("failed to revoke lease %s, which expires at %s: %v", l.ID, l.Expires().UTC().Format(time.DateTime+" UTC"), err)
	}
}
