package health

import (
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestLayoutAdvice(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		voters  string // each as DATACENTER/ZONE
		hasSeal bool
		want    []string
	}{
		{"/", false, []string{"join-token", "seals add"}},
		{"/", true, []string{"join-token"}},
		{"/a /b", false, []string{"join-token"}},
		{"/ / /", false, []string{"3 of 3 voters"}},
		{"/a /a /b", true, []string{"2 of 3 voters"}},
		{"/a /a /b /c", true, []string{"2 of 4 voters"}},
		{"/a /b /c", false, nil},
		{"x/a y/a z/a", false, nil},
		{"x/ x/ y/ y/ z/", false, nil},
	} {
		members := []*conclavev1.Member{{Replica: true, Zone: "r"}, {Zone: "standby"}}
		for place := range strings.FieldsSeq(c.voters) {
			datacenter, zone, _ := strings.Cut(place, "/")
			members = append(members, &conclavev1.Member{Voter: true, Datacenter: datacenter, Zone: zone})
		}
		if got := LayoutAdvice(members, c.hasSeal); !slices.EqualFunc(got, c.want, strings.Contains) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
