//go:build linux

package node

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/server"
)

// The files of deploy/three-sites pass --check-config, and make the layout that
// docs/operate/multi-datacenter.md describes.
func TestExampleOfThreeSites(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../../../deploy/three-sites/*.hcl")
	if err != nil {
		t.Fatal(err)
	}
	type site struct{ Voters, Replicas int }
	sites, taken := map[string]site{}, map[string]bool{}
	for _, file := range files {
		c := ServerCommand()
		c.SetArgs([]string{"--config", file, "--check-config"})
		c.SetOut(t.Output())
		if err := c.Execute(); err != nil {
			t.Fatal(err)
		}
		config, err := server.ReadConfig(file)
		if err != nil {
			t.Fatal(err)
		}
		if filepath.Base(file) != config.NodeID+".hcl" || taken[config.Advertise] {
			t.Errorf("%s has the name or the address of another node", file)
		}
		taken[config.Advertise] = true
		s := sites[config.Datacenter]
		if config.Replica {
			s.Replicas++
		} else {
			s.Voters++
		}
		sites[config.Datacenter] = s
	}
	if diff := cmp.Diff(map[string]site{"east": {2, 1}, "central": {2, 1}, "west": {1, 1}}, sites); diff != "" {
		t.Error(diff)
	}
}
