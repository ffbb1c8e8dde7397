//go:build linux

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/chartcheck"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/server"
)

// chartUpgrade has a chartcheck.Upgrade as JSON.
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
		if err := errors.Join(invalid, upgrade.Check(now), upgrade.CheckVersions(now, versionAt)); err != nil {
			return fmt.Errorf("the upgrade was rejected, and nothing has changed:\n%w", err)
		}
		result = "The upgrade can proceed."
	}
	_, err = fmt.Fprintln(c.OutOrStdout(), result)
	return err
}

// versionAt needs no credentials. A sealed node cannot renew its certificate.
func versionAt(address, ca string) (string, error) {
	node, err := client.New(client.Config{Addresses: []string{address}, CA: client.PEM(ca), RequestTimeout: 5 * time.Second, FailFast: true, Expired: true})
	if err != nil {
		return "", err
	}
	defer node.Close()
	status, err := node.Sys().Status(context.Background(), new(conclavev1.StatusRequest))
	return status.GetVersion(), err
}
