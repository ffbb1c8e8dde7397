// Package awsapi has the commands for the AWS Secrets Manager API that a cluster serves.
package awsapi

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

const configPath = "sys/aws-api/config"

// Command returns "conclave aws-api".
func Command() *cobra.Command {
	return cli.Group("aws-api", "Serve secrets to clients of AWS Secrets Manager", enableCommand(), disableCommand(), statusCommand(), credentialsCommand())
}

type config struct {
	Mount  string `json:"kv_mount"`
	Method string `json:"auth_method"`
}

func enableCommand() *cobra.Command {
	var in config
	c := &cobra.Command{
		Use: "enable MOUNT", Short: "Serve a KV mount through the AWS Secrets Manager API", Args: cli.Positional("MOUNT"),
		Long: `Serve a versioned KV mount through the AWS Secrets Manager API. The endpoint is
/aws on the HTTP port, or /aws/NAMESPACE. This replaces earlier settings.`,
		Example: `  conclave aws-api enable secret --auth-method kubernetes`,
		RunE: func(c *cobra.Command, args []string) error {
			in.Mount = cli.TrimSlash(args[0])
			if err := cli.Call(c, "write", configPath, in, nil); err != nil {
				return err
			}
			return cli.Show(c, in, cli.Linef("Enabled the AWS Secrets Manager API for %s/.", in.Mount))
		},
	}
	c.Flags().StringVar(&in.Method, "auth-method", "", "`path` of the JWT or Kubernetes auth method for web identity logins")
	return c
}

func disableCommand() *cobra.Command {
	return &cobra.Command{
		Use: "disable", Short: "Stop serving the AWS Secrets Manager API", Args: cli.Positional(),
		Example: `  conclave aws-api disable`,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cli.Call(c, "delete", configPath, nil, nil); err != nil {
				return err
			}
			return cli.Show(c, config{}, cli.Linef("Disabled the AWS Secrets Manager API."))
		},
	}
}

func statusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the settings of the AWS Secrets Manager API", Args: cli.Positional(),
		Example: `  conclave aws-api status`,
		RunE: func(c *cobra.Command, _ []string) error {
			var out config
			if err := cli.Call(c, "read", configPath, nil, &out); err != nil {
				return err
			}
			return cli.Show(c, out, cli.Facts{{"Mount", out.Mount + "/"}, {"Auth method", cmp.Or(out.Method, "none")}})
		},
	}
}

func credentialsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "credentials", Short: "Print credentials for an AWS client's credential_process", Args: cli.Positional(),
		Long: `Exchange your token for AWS-style credentials, and print them in the JSON format
of credential_process. They have the token's permissions, work only for this
API, and expire after one hour or with the token.`,
		Example: `  conclave aws-api credentials`,
		RunE: func(c *cobra.Command, _ []string) error {
			var keys map[string]any
			if err := cli.Call(c, "write", "sys/aws-api/credentials", nil, &keys); err != nil {
				return err
			}
			return plainjson.Write(c.OutOrStdout(), map[string]any{
				"Version": 1, "AccessKeyId": keys["access_key_id"], "SecretAccessKey": keys["secret_access_key"],
				"SessionToken": keys["session_token"], "Expiration": keys["expires"],
			}, "  ")
		},
	}
}
