package effective

import (
	"fmt"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// A page ends between identities: at its limit, or when it is large.
func TestPagesOfIdentities(t *testing.T) {
	t.Parallel()
	var all []*conclavev1.AccessGrant
	for i := range 60_000 {
		all = append(all, &conclavev1.AccessGrant{Identity: fmt.Sprintf("entity:%06d", i/3)})
	}
	for limit, want := range map[uint32][]int{0: {60_000}, 8000: {24_000, 24_000, 12_000}, 10_000: {30_000, 30_000}, 50_000: {50_001, 9999}} {
		var got []*conclavev1.AccessGrant
		var sizes []int
		for after := new(""); after != nil; {
			var page []*conclavev1.AccessGrant
			page, after = pageOfIdentities(all, *after, limit)
			got, sizes = append(got, page...), append(sizes, len(page))
		}
		if !slices.Equal(got, all) || !slices.Equal(sizes, want) {
			t.Errorf("with a limit of %d, the pages have %v grants, want %v", limit, sizes, want)
		}
	}
}
