package operator

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

const consentPath = "sys/dr/consent/attempt"

func drConsentCommand() *cobra.Command {
	return cli.Group("consent", "Require the key holders' consent for pairing a follower",
		consentEnable(), consentDisable())
}

func (v ceremonyView) consentFacts(c *cobra.Command) fmt.Stringer {
	if !v.Started {
		return cli.Linef("No consent request is pending. Run '%s' to see whether pairing requires consent.", cli.CommandLine(c, "operator dr status"))
	}
	request := "pair a follower, which gets all data and keys of this cluster"
	if v.Purpose == "disable" {
		request = "allow operators to pair followers without the key holders' consent"
	}
	return cli.Facts{{"ID", v.ID}, {"Requested by", v.Starter}, {"Request", request}, {"State", fmt.Sprintf("%d of %d holders have consented", v.Progress, v.Required)}}
}

func consentEnable() *cobra.Command {
	return &cobra.Command{
		Use: "enable", Short: "Require the key holders' consent for pairing tokens", Args: cli.Positional(),
		Long: `Require the key holders' consent for pairing tokens. An unused token is revoked,
but a paired follower stays paired. Only the key holders can turn the setting
off. The setting is not replicated, so enable it on both clusters.`,
		Example: "  conclave operator dr consent enable",
		RunE: func(c *cobra.Command, _ []string) error {
			return changeDR(c, "write", "sys/dr/config", map[string]bool{"require_consent": true})
		},
	}
}

func consentDisable() *cobra.Command {
	return &cobra.Command{
		Use: "disable", Short: "Ask the key holders to allow pairing without their consent", Args: cli.Positional(),
		Example: "  conclave operator dr consent disable",
		RunE: func(c *cobra.Command, _ []string) error {
			v, err := cli.CallRoute(c, "write", consentPath, nil, new(ceremonyView))
			if err != nil {
				return err
			}
			return cli.Show(c, v, cli.Sections{v.consentFacts(c), cli.Linef("Next, %d key holders must run:\n  %s", v.Required, cli.CommandLine(c, "operator share submit consent --id "+v.ID))})
		},
	}
}

func consentStatus(c *cobra.Command) error {
	v, err := cli.CallRoute(c, "read", consentPath, nil, new(ceremonyView))
	if err != nil {
		return err
	}
	return cli.Show(c, v, v.consentFacts(c))
}

func consentCancel(c *cobra.Command) error {
	v, err := cli.CallRoute(c, "delete", consentPath, nil, new(ceremonyView))
	if err != nil {
		return err
	}
	return cli.Show(c, v, v.consentFacts(c))
}

func consentShare(c *cobra.Command) error {
	g := giving{status: consentPath, update: "sys/dr/consent/update", of: "key holders"}
	g.needed = func(v *ceremonyView) (string, fmt.Stringer) { return v.ID, v.consentFacts(c) }
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	if v.Purpose == "disable" {
		return cli.Show(c, v, cli.Line("Pairing no longer needs the key holders' consent."))
	}
	return cli.Show(c, v, cli.Line("The key holders have consented. The pairing token is valid until it expires."))
}
