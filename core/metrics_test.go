package core_test

import (
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
)

// The metrics reference is generated from the source, so it would also list a metric that no domain
// exports.
func TestEveryMetricOfADomainIsExported(t *testing.T) {
	t.Parallel()
	c, descriptions := scenario.New(t).Core, make(chan *prometheus.Desc)
	go func() {
		defer close(descriptions)
		c.Describe(descriptions)
	}()
	var exported string
	for d := range descriptions {
		exported += d.String()
	}
	for _, group := range []string{"core", "lifecycle", "govern"} {
		declared := literalsIn(t, os.DirFS("../"+group), "conclave_")
		if len(declared) == 0 {
			t.Errorf("found no metrics in %s", group)
		}
		for name, file := range declared {
			if !strings.Contains(exported, `fqName: "`+name) {
				t.Errorf("%s/%s declares %s, which is not exported: set Domain.Metrics", group, file, name)
			}
		}
	}
}
