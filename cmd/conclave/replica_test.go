//go:build linux

package main

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// A replica that had kept the keys while all voters restarted was taken for the cluster: the status
// was "serving", and unseal sent no share. And votes were taken without a question.
func TestReplicaOutlivesTheVoters(t *testing.T) {
	t.Parallel()
	playWithReplica(t, "testdata/script/replica/restart.txtar")
}

func TestReplicaReportsASealedLeader(t *testing.T) {
	t.Parallel()
	playWithReplica(t, "testdata/script/replica/alarms.txtar")
}

func playWithReplica(t *testing.T, script string) {
	cluster := clienttest.Start(t, 3)
	ctx, stop := context.WithCancel(context.Background())
	var voters sync.WaitGroup
	t.Cleanup(func() { stop(); voters.Wait() })
	testscript.Run(t, testscript.Params{
		Files: []string{script}, RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("REPLICA", cluster.Config.Addresses[2])
			if err := os.WriteFile(filepath.Join(e.WorkDir, "ca.crt"), cluster.Config.CA, 0o600); err != nil {
				return err
			}
			return operatorHome(e, cluster)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"restart-voters": func(*testscript.TestScript, bool, []string) {
				cluster.StopNode(0)
				cluster.StopNode(1)
				for i := range 2 {
					voters.Go(func() {
						if err := cluster.RunNode(ctx, i); err != nil && ctx.Err() == nil {
							t.Error(err)
						}
					})
				}
			},
		},
	})
}
