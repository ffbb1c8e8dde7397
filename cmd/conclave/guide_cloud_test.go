//go:build linux

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// mustContain makes sure that a page is run with its stand-in.
func mustContain(t *testing.T, page string, texts ...string) {
	for _, text := range texts {
		if !strings.Contains(strings.Join(testguide.Scripts(testguide.Document(t, page)), "\n"), text) {
			t.Fatalf("%s no longer has %q, which the test points to a stand-in", page, text)
		}
	}
}

func TestAWSPages(t *testing.T) {
	// It is not parallel, because the node shares this process with the other tests. If they delay
	// it, the CLI repeats a rotation, which is rejected while the first one runs.
	for page, config := range map[string]string{"access/aws.md": "write auth/aws/config/client", "secrets/aws.md": "write aws/config/root"} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			mustContain(t, page, config)
			account := iamtest.New(t)
			account.Set(iamtest.Behavior{Trusts: func(string) bool { return true }})
			account.Add("role", "/", "conclave")
			account.Add("user", "/", "legacy-app")
			session := account.Session(account.Add("role", "/", "billing"), "i-1")
			files := guideFiles(map[string]string{
				"aws.env": fmt.Sprintf("export AWS_EC2_METADATA_DISABLED=true AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%s AWS_SESSION_TOKEN=%s",
					session.AccessKeyID, session.SecretAccessKey, session.SessionToken),
			})
			runGuide(t, page, files,
				config, fmt.Sprintf("%s allow_loopback=true iam_endpoint=%s sts_endpoint=%[2]s", config, account.URL),
				"access_key=KEY_ID secret_key", "access_key="+account.Admin.AccessKeyID+" secret_key="+account.Admin.SecretAccessKey)
		})
	}
}

// The tokens have the claims that Microsoft Entra ID and Google document.
func TestAzureAndGoogleRecipes(t *testing.T) {
	t.Parallel()
	const page, entra, google = "access/azure-and-google.md", "https://sts.windows.net/TENANT_ID/", "https://accounts.google.com"
	mustContain(t, page, entra, google)
	idp, now := testidp.New(t), time.Now().Unix()
	azureToken := func(object, audience string) string {
		return idp.Sign(map[string]any{
			"aud": audience, "iat": now - 300, "nbf": now - 300, "exp": now + 86400, "appid": "CLIENT_ID", "appidacr": "2", "idp": entra, "idtyp": "app",
			"oid": object, "sub": object, "tid": "TENANT_ID", "ver": "1.0",
			"xms_mirid": "/subscriptions/1/resourcegroups/prod/providers/Microsoft.ManagedIdentity/userAssignedIdentities/billing",
		})
	}
	googleToken := func(id string) string {
		return idp.Sign(map[string]any{
			"aud": "conclave.example.com", "azp": id, "sub": id, "iat": now, "email": "billing@acme.iam.gserviceaccount.com", "email_verified": true,
			"google": map[string]any{"compute_engine": map[string]any{"project_id": "acme", "project_number": 7, "zone": "europe-west1-b"}},
		})
	}
	rejected := `! exec conclave login --context x --method jwt --path azure role=billing jwt=@other-identity
stderr 'sub'
! exec conclave login --context x --method jwt --path azure role=billing jwt=@other-audience
stderr 'aud'
! exec conclave login --context x --method jwt --path google role=billing jwt=@same-address
stderr 'sub'
`
	issuer := idp.URL + " allow_loopback=true"
	runGuide(t, page, rejected+guideFiles(map[string]string{
		"azure-token": azureToken("OBJECT_ID", "api://APP_ID"), "google-token": googleToken("107517467455664443765"),
		"other-identity": azureToken("OTHER", "api://APP_ID"), "other-audience": azureToken("OBJECT_ID", "https://management.azure.com/"),
		"same-address": googleToken("107517467455664443766"),
	}), entra, issuer, google, issuer)
}
