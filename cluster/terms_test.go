package cluster_test

import (
	"testing"
	"testing/synctest"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
)

func TestTermEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		var firsts, lasts []uint64
		for i := range 3 {
			if i > 0 {
				c.Stop(c.Nodes[0])
				c.Start(c.Nodes[0])
			}
			firsts = append(firsts, c.Write(put("x", "first")).Revision)
			c.Write(put("x", "middle"))
			lasts = append(lasts, c.Write(put("x", "last")).Revision)
		}
		for i, want := range lasts {
			for _, index := range []uint64{firsts[i], want} {
				if end, ended := c.Nodes[0].TermEnd(index); ended != (i < 2) || ended && end != want {
					t.Errorf("the term of entry %d has ended: %v, at %d; its last entry is %d", index, ended, end, want)
				}
			}
		}
	})
}
