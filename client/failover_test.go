package client

import (
	"os"
	"regexp"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// A request that operates a cluster must never reach the other cluster of its pair.
func TestOperatingRoutesStayAtTheirCluster(t *testing.T) {
	t.Parallel()
	table, err := os.ReadFile("../core/testdata/routes.txt")
	if err != nil {
		t.Fatal(err)
	}
	routes := regexp.MustCompile(`(?m)^\w+ (\S+),.* root namespace`).FindAllStringSubmatch(string(table), -1)
	if len(routes) == 0 {
		t.Fatal("the table has no such routes")
	}
	replicated := regexp.MustCompile(`^sys/(config|enrollment|plugins|quotas)/`)
	for _, route := range routes {
		if follows := followsFailover("", &conclavev1.CallRequest{Path: route[1]}); follows != replicated.MatchString(route[1]) {
			t.Errorf("%s follows a failover: %t", route[1], follows)
		}
	}
	if followsFailover(conclavev1.Sys_Seal_FullMethodName, nil) || !followsFailover(conclavev1.KV_Get_FullMethodName, nil) {
		t.Error("Seal must stay, and Get must follow")
	}
}
