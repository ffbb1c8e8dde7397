package sync

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// settings are the flags that describe a sync.
type settings struct {
	sync               *conclavev1.SecretSync
	secretFile, caFile string
	takeOver           bool
	// flags are all but --take-over.
	flags *pflag.FlagSet
}

func addSettings(c *cobra.Command) *settings {
	d, f := new(conclavev1.SyncDestination), pflag.NewFlagSet("", pflag.ContinueOnError)
	s := &settings{sync: &conclavev1.SecretSync{Destination: d}, flags: f}
	f.StringVar(&s.sync.Path, "path", "", "KV mount, directory or secret to copy, as a `path`")
	f.StringVar(&s.sync.Environment, "env", "", "copy only the secrets with this environment `label`")
	f.StringVar(&s.sync.Prefix, "prefix", "", "`prefix` of the names in the store")
	f.StringVar(&s.sync.Field, "field", "", "copy only this `field` of each secret")
	f.BoolVar(&s.sync.PerField, "per-field", false, "create one copy for each field")
	f.StringVar(&d.Store, "store", "", "`type` of the store: aws, azure or infisical")
	f.StringVar(&d.Url, "url", "", "`URL` of the key vault or Infisical, or a custom AWS endpoint")
	f.StringVar(&d.LoginUrl, "login-url", "", "custom `URL` of AWS STS or Microsoft Entra ID")
	f.StringVar(&d.Region, "region", "", "AWS `region`")
	f.StringVar(&d.RoleArn, "role-arn", "", "`ARN` of the AWS role to assume with a token")
	f.StringVar(&d.KmsKeyId, "kms-key-id", "", "`ID`, alias or ARN of the KMS key for new secrets in AWS")
	f.StringToStringVar(&d.Tags, "tag", nil, "`key=value` to tag the copies in AWS with; repeatable")
	f.StringVar(&d.TenantId, "tenant-id", "", "`ID` of the Microsoft Entra tenant")
	f.StringVar(&d.ProjectId, "project-id", "", "`ID` of the Infisical project")
	f.StringVar(&d.ProjectEnvironment, "project-environment", "", "`slug` of the environment in Infisical")
	f.StringVar(&d.ClientId, "client-id", "", "AWS access key `ID`, or client ID for Azure or Infisical")
	f.StringVar(&s.secretFile, "secret-file", "", "`file` with the secret access key or client secret; - prompts or reads standard input")
	f.BoolVar(&d.IdentityToken, "identity-token", false, "authenticate with an identity token that the cluster signs")
	f.StringVar(&d.TokenFile, "token-file", "", "authenticate with the nodes' sync_token_file block of this `name`")
	f.StringVar(&s.caFile, "ca", "", "CA certificate `file` of the store, if the system does not trust it")
	f.BoolVar(&d.AllowLoopback, "allow-loopback", false, "allow a store at a loopback address")
	c.Flags().AddFlagSet(f)
	c.Flags().BoolVar(&s.takeOver, "take-over", false, "also manage the imported originals in the store, under their names")
	return s
}

func (s *settings) given() (given bool) {
	s.flags.VisitAll(func(f *pflag.Flag) { given = given || f.Changed })
	return given
}

// read returns the settings with the contents of their files.
func (s *settings) read(c *cobra.Command) (_ *conclavev1.SecretSync, err error) {
	d := s.sync.Destination
	var secret, authorities []byte
	switch {
	case s.sync.Path == "" || s.sync.Environment == "" || d.Store == "":
		err = cli.Usagef("--path, --env and --store are required")
	case s.secretFile == "-":
		secret, err = cli.ReadValue(c, "Secret")
		d.Secret = strings.TrimSpace(string(secret))
	case s.secretFile != "":
		d.Secret, err = cloud.ReadToken(s.secretFile)
	case !d.IdentityToken && d.TokenFile == "":
		err = cli.Usagef("specify the credential with --secret-file, --identity-token or --token-file")
	}
	if err == nil && s.caFile != "" {
		authorities, err = textfile.Read(s.caFile)
	}
	d.Ca = string(authorities)
	return s.sync, err
}
