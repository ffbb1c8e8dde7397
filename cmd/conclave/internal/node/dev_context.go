//go:build linux

package node

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// devContext is the name under which the first running dev cluster can be found.
const devContext = "conclave-dev"

// publishDev writes the context of a dev cluster, and beside it what --env prints.
func publishDev(name string, config client.Config, dir, vault string) error {
	authority := filepath.Join(dir, "ca.crt")
	if err := os.WriteFile(authority, config.CA, 0o644); err != nil {
		return err
	}
	file := exportsFile(name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	exports := fmt.Sprintf("export CONCLAVE_CONTEXT=%s\nexport VAULT_ADDR=%s\nexport VAULT_CACERT='%s'\n",
		name, vault, strings.ReplaceAll(authority, "'", `'\''`))
	if err := os.WriteFile(file, []byte(exports), 0o600); err != nil {
		return err
	}
	_, err := client.WriteContext(name, config)
	return err
}

func forgetDev(name string) {
	_ = client.RemoveContext(name)
	_ = os.Remove(exportsFile(name))
}

func exportsFile(name string) string {
	file, _ := client.ContextFile(name) // reading or writing the context reports that error
	return strings.TrimSuffix(file, ".json") + ".env"
}

func devEnv(c *cobra.Command) error {
	name := cmp.Or(c.Flag("context").Value.String(), devContext)
	exports, err := os.ReadFile(exportsFile(name))
	if err != nil || !devRuns(c, name) {
		return fmt.Errorf("no dev cluster is running; start one with `%s dev`", program())
	}
	_, err = c.OutOrStdout().Write(exports)
	return err
}

// devRuns tells a running cluster from a context that one has left behind when it was killed.
func devRuns(c *cobra.Command, name string) bool {
	config, err := client.ReadContext(name)
	return err == nil && cli.CheckContext(c, config) == nil
}

// freeDevContext returns the first name that no other running dev cluster has. A context of the
// cluster's own is one that it left behind when it was killed.
func freeDevContext(c *cobra.Command, cluster string) string {
	for name, n := devContext, 2; ; name, n = fmt.Sprintf("%s-%d", devContext, n), n+1 {
		if config, _ := client.ReadContext(name); config.Cluster == cluster || !devRuns(c, name) {
			return name
		}
	}
}
