//go:build linux

package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/chartcheck"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/server"
)

// chartUpgrade is a variable and not a flag, so that the chart's hook also works with an image of
// 0.3.0, which then checks only the configuration.
const chartUpgrade = "CONCLAVE_CHART_UPGRADE"

// checkChartUpgrade is the chart's pre-upgrade hook. It omits the TLS files, which this cluster may
// have yet to issue.
func checkChartUpgrade(c *cobra.Command, description, file string) error {
	var upgrade chartcheck.Upgrade
	if err := json.Unmarshal([]byte(description), &upgrade); err != nil {
		return fmt.Errorf("%s is not valid; only the Helm chart should set it: %w", chartUpgrade, err)
	}
	api, err := kubeapi.InPod()
	if err != nil {
		return err
	}
	now, err := upgrade.Find(c.Context(), api.Get, api.Namespace)
	if err != nil {
		return fmt.Errorf("cannot read the state of the release: %w; allow this pod to reach the Kubernetes API, or %s", err, chartcheck.HowToSkip)
	}
	result := "Nothing is installed yet."
	if now != nil {
		_, invalid := server.ReadConfig(file)
		if invalid != nil {
			invalid = fmt.Errorf("%w\nthe chart generates this file, and appends the values seal.config and extraConfig; check those first", invalid)
		}
		_, missing := os.Stat(chartcheck.SealKeyFile)
		upgrade.HasSealKey = missing == nil
		if err := errors.Join(invalid, upgrade.Check(now)); err != nil {
			return fmt.Errorf("the upgrade was rejected, and nothing has changed:\n%w", err)
		}
		result = "The upgrade can proceed."
	}
	_, err = fmt.Fprintln(c.OutOrStdout(), result)
	return err
}
