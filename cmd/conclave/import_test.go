//go:build linux

package main

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/client/clienttest"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical/infisicaltest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestImportFromStores(t *testing.T) {
	t.Parallel()
	cluster, aws, azure, infisical := clienttest.Start(t, 1), smtest.Start(t), azuretest.Start(t), infisicaltest.Start(t)
	if testsize.Short() { // --wait takes 30 seconds after each lost write
		aws.Reliable()
	}
	aws.Set("app/db", sm.Text(`{"password": "from-aws"}`))
	aws.Set("rotated", sm.Text("x"), func(s *sm.Secret) { s.RotationEnabled = true })
	azure.Set("db", "from-azure")
	infisical.Set("/", "KEY", "from-infisical")
	testscript.Run(t, testscript.Params{Dir: "testdata/script/stores", RequireExplicitExec: true, Setup: func(e *testscript.Env) error {
		for name, value := range map[string]string{
			"AWS_URL": aws.URL, "AWS_ACCESS_KEY_ID": aws.Keys.AccessKeyID, "AWS_SECRET_ACCESS_KEY": aws.Keys.SecretAccessKey,
			"AZURE_URL": azure.URL, "AZURE_CA": azure.CAFile, "AZURE_TENANT": azuretest.Tenant, "AZURE_CLIENT": azuretest.ClientID,
			"INFISICAL_URL": infisical.URL, "PROJECT": infisicaltest.Project, "INFISICAL_CLIENT": infisicaltest.ClientID,
			"AZURE_CLIENT_SECRET": azure.Credential, "INFISICAL_CLIENT_SECRET": infisical.ClientSecret,
		} {
			e.Setenv(name, value)
		}
		return operatorHome(e, cluster)
	}})
}
