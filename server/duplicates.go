package server

import (
	"context"
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const duplicateCheckInterval = time.Second

// watchDuplicates raises an alarm for each member of which this node rejects a process.
func (n *node) watchDuplicates(ctx context.Context) error {
	var raised map[string]string
	for sleep.About(ctx, duplicateCheckInterval) {
		found := map[string]string{}
		for _, d := range n.net.Duplicates() {
			found["duplicate/"+d.Member] = duplicateText(d)
		}
		for _, m := range n.net.Moves() {
			if n.recordedAddress(m.Member) == m.From {
				found[alarmid.Move+"/"+m.Member] = moveText(m)
			}
		}
		for id := range raised {
			n.cluster.Alarm(id, found[id])
		}
		for id, text := range found {
			n.cluster.Alarm(id, text)
		}
		raised = found
	}
	return nil
}

func duplicateText(d copies.Duplicate) string {
	return fmt.Sprintf("%s is running twice, because its data directory was copied: the cluster uses the process at %s and rejects the one at %s; "+
		"stop the process at %[3]s, and do not remove %[1]s", member.NodeID(d.Member), d.Kept, d.Rejected)
}

func moveText(m copies.Move) string {
	return fmt.Sprintf("%s has moved from %s to %s, and the move is not approved: run 'conclave operator approve-move %[1]s %[3]s', "+
		"or if the cluster is sealed or has no leader, run 'conclave operator unseal' with CONCLAVE_ADDR set to the moved nodes; if it is a copy, stop it",
		advice.Quote(member.NodeID(m.Member)), m.From, advice.Quote(m.To))
}
