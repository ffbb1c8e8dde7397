package health

import (
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// LayoutAdvice names the single failures that would stop a cluster.
func LayoutAdvice(members []*conclavev1.Member, hasSeal bool) (advice []string) {
	voters, largest, zones := 0, 0, map[[2]string]int{}
	for _, m := range members {
		if zone := [2]string{m.Datacenter, m.Zone}; m.Voter {
			zones[zone]++
			voters, largest = voters+1, max(largest, zones[zone])
		}
	}
	switch {
	case voters < 3:
		advice = append(advice, "with fewer than three voters, the loss of one stops the cluster; add nodes with 'conclave operator join-token NAME'")
	case 2*largest >= voters:
		advice = append(advice, fmt.Sprintf("%d of %d voters have the same zone or none, so one outage may stop the cluster; "+
			"spread them, set zone in each node's configuration, and check with 'conclave operator members'", largest, voters))
	}
	if voters < 2 && !hasSeal { // voters unseal each other
		advice = append(advice, "after a restart, no service can start until the key holders unseal; add nodes, or put a seal block in the configuration, restart, and run 'conclave operator seals add NAME'")
	}
	return advice
}
