package run

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// chooseOnChange sets the default action for a service, and returns the end of the first line. A
// person's command can be a migration, while servers depend on the restart for rotations.
func chooseOnChange(c *cobra.Command, cluster *client.Client, o *agent.Options, cached bool) string {
	if c.Flags().Changed("on-change") || c.Flags().Changed("signal") {
		return ""
	}
	if o.IgnoreChanges = cli.Interactive() && isPerson(c, cluster, cached); o.IgnoreChanges {
		return ""
	}
	return "; restarts on changes (see --on-change ignore)"
}

// isPerson recognizes operators' certificates, and logins with a username or in a browser. A
// container can have a terminal too.
func isPerson(c *cobra.Command, cluster *client.Client, cached bool) bool {
	config, _ := cli.Config(c) // connect has reported the error
	if config.Token == "" {
		chain, err := ca.ParseCertificates(config.Certificate)
		if err != nil || config.Method != "" {
			return false
		}
		subject, err := ca.Identify(chain[0])
		return err == nil && subject.Role == ca.Operator
	}
	ctx := c.Context()
	if cached { // an outage must not prevent the start
		limited, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		ctx = limited
	}
	token, err := cluster.Auth().LookupToken(ctx, new(conclavev1.LookupTokenRequest))
	if err != nil && cached { // a missed restart prints a notice, but a repeated migration does damage
		return true
	}
	return strings.Contains(token.GetPath(), "/login/") || strings.HasSuffix(token.GetPath(), "/oidc/callback") || strings.HasSuffix(token.GetPath(), "/oidc/poll")
}
