package clustertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
)

// A connection that was being opened while its target started skipped the target's check for
// copies. A copy could then stay the leader of nodes that rejected it.
func TestNodeThatStartsDuringAHandshakeRejectsACopy(t *testing.T) {
	t.Parallel()
	for name, downBefore := range map[string]bool{"start": true, "restart": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 3)
				original, target := c.Nodes[1], c.Nodes[2]
				backup := c.BackUp(original)
				c.Kill(original)
				duplicate := c.StartCopy(backup)
				if downBefore {
					c.Kill(target)
				}
				c.Net.Delay(wiretest.Lane{From: duplicate.Address}, time.Second)
				result := make(chan error, 1)
				go func() {
					conn, err := duplicate.process.Dial(t.Context(), target.ID, "test")
					if err == nil {
						_ = conn.Close()
					}
					result <- err
				}()
				synctest.Wait()
				c.Kill(target)
				c.Start(original)
				c.Start(target)
				if err := <-result; err == nil {
					t.Error("the copy has connected although its original runs")
				}
			})
		})
	}
}
