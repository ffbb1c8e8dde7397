package auditsearch

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// followStart begins to follow at the end of each log. Later values list where each node's log
// continues, as in "n1:412,n2:97".
const followStart = "now"

func positionsIn(follow string) (map[string]uint64, error) {
	positions := map[string]uint64{}
	if follow == "" || follow == followStart {
		return positions, nil
	}
	for part := range strings.SplitSeq(follow, ",") {
		node, number, _ := strings.Cut(part, ":")
		n, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return nil, fault.New(fault.Invalid, "follow must be %q, or the next_follow of an earlier response", followStart)
		}
		positions[node] = n
	}
	return positions, nil
}

// follow returns what each member has logged since its position. A member that does not answer
// keeps its position, so its records come later.
func (s *Store) follow(ctx context.Context, q *peerv1.AuditQuery, positions map[string]uint64) *conclavev1.AuditSearchResponse {
	out, next := new(conclavev1.AuditSearchResponse), []string(nil)
	for _, r := range s.gather(ctx, func(node string) *peerv1.AuditQuery {
		own := proto.CloneOf(q)
		if own.From = proto.Uint64(math.MaxUint64); positions[node] > 0 {
			own.From = proto.Uint64(positions[node])
		}
		return own
	}) {
		if r.Failure != "" {
			out.Gaps, r.Next = append(out.Gaps, &conclavev1.AuditGap{Node: r.node, Reason: r.Failure}), positions[r.node]
		}
		next = append(next, fmt.Sprintf("%s:%d", r.node, r.Next))
		for _, e := range r.Entries {
			// The position is the caller's, and may lie before the namespace was created.
			if e.Node = r.node; q.Namespace == "" || !e.Time.AsTime().Before(q.Since.AsTime()) {
				out.Entries = append(out.Entries, e)
			}
		}
	}
	slices.SortStableFunc(out.Entries, byTime)
	out.NextFollow = strings.Join(next, ",")
	return out
}
