package auditsearch

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// foundAt is what a node has found at some seconds, the newest first.
func foundAt(node string, reached int64, seconds ...int64) result {
	r := result{node, new(peerv1.AuditFound)}
	if reached != 0 {
		r.Reached = &timestamppb.Timestamp{Seconds: reached}
	}
	for _, s := range seconds {
		r.Entries = append(r.Entries, &conclavev1.AuditEntry{Time: &timestamppb.Timestamp{Seconds: s}})
	}
	return r
}

func TestMerge(t *testing.T) {
	for want, all := range map[string][]result{
		"a1 b2 a3 next 0, 0 gaps":    {foundAt("a", 0, 3, 1), foundAt("b", 0, 2)},
		"b2 a3 b4 next 2, 0 gaps":    {foundAt("a", 0, 3, 1), foundAt("b", 0, 4, 2)},
		"a2 b2 a3 b4 next 2, 0 gaps": {foundAt("a", 0, 3, 2, 1), foundAt("b", 0, 4, 2)},
		"a9 next 5, 0 gaps":          {foundAt("a", 0, 9, 1), foundAt("b", 5)},
		"a1 next 0, 1 gaps":          {foundAt("a", 0, 1), {"b", &peerv1.AuditFound{Failure: "it is sealed"}}},
	} {
		out, got := merge(all, 3), ""
		for _, e := range out.Entries {
			got += fmt.Sprint(e.Node, e.Time.Seconds, " ")
		}
		if got += fmt.Sprintf("next %d, %d gaps", out.NextUntil.GetSeconds(), len(out.Gaps)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
