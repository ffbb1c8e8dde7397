package sharedissuer_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/sharedissuer"
)

const (
	github, gitlab, google = "https://token.actions.githubusercontent.com", "https://gitlab.com", "https://accounts.google.com"
	entra, personal        = "https://login.microsoftonline.com/acme/v2.0", "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0"
)

type config = conclavev1.JWTConfig

func roleWith(t *testing.T, claims string) *conclavev1.JWTRole {
	role := new(conclavev1.JWTRole)
	if err := protojson.Unmarshal([]byte(`{"bound_claims_type": "glob", "bound_claims": {`+claims+`}}`), role); err != nil {
		t.Fatal(err)
	}
	return role
}

func TestClaimsThatIdentifyACustomer(t *testing.T) {
	t.Parallel()
	for iss, c := range map[string]struct{ narrow, wide []string }{
		github: {
			narrow: []string{
				`"repository": "acme/api"`, `"repository": "acme/*"`, `"/repository_owner": "acme"`, `"repository_id": 42`, `"repository": ["acme/*", "shop/api"]`,
				`"sub": "repo:acme/*"`, `"sub": "repo:acme/api:*"`, `"sub": "repository_owner_id:7:*"`, `"ref": "*", "repository": "acme/api"`,
			},
			wide: []string{
				`"ref": "refs/heads/main"`, `"environment": "prod"`, `"actor": "ann"`, `"job_workflow_ref": "acme/ci/.github/workflows/a.yml@refs/heads/main"`,
				`"repository": "*"`, `"repository": "*/api"`, `"repository": "acme*"`, `"repository": "acme-*/api"`, `"repository_owner": "acme*"`,
				`"repository": ["acme/api", "*"]`, `"sub": "repo:*"`, `"sub": "repo:acme*"`, `"sub": "repo:*:ref:refs/heads/main"`, `"sub": "*repo:acme/*"`,
			},
		},
		gitlab: {
			narrow: []string{`"project_path": "acme/*"`, `"namespace_id": "7"`, `"sub": "project_path:acme/*"`, `"groups_direct": ["acme"]`},
			wide:   []string{`"ref_protected": "true"`, `"namespace_path": "acme*"`, `"sub": "project_path:*"`, `"repository": "acme/api"`},
		},
		google: {
			narrow: []string{`"hd": "acme.example"`, `"email": "ann@gmail.com"`, `"email": "*@acme.example"`, `"email": "*@acme.iam.gserviceaccount.com"`, `"/google/compute_engine/project_id": "acme"`},
			wide: []string{
				`"email_verified": true`, `"hd": "*"`, `"email": "*acme.example"`, `"email": "ann@*"`, `"email": "*@gmail.com"`,
				`"email": "*@*.iam.gserviceaccount.com"`, `"email": "*@developer.gserviceaccount.com"`, `"email": "*@gcp-sa-pubsub.iam.gserviceaccount.com"`,
			},
		},
		entra:                         {narrow: []string{`"tid": "acme"`}, wide: []string{`"roles": "admin"`}},
		personal:                      {narrow: []string{`"oid": "1"`}, wide: []string{`"tid": "9188040d-6c67-4c5b-b112-36a304b66dad"`}},
		"https://app.terraform.io":    {narrow: []string{`"sub": "organization:acme:*"`}, wide: []string{`"sub": "organization:*"`, `"terraform_workspace_name": "prod"`}},
		"https://agent.buildkite.com": {narrow: []string{`"organization_slug": "acme"`}, wide: []string{`"pipeline_slug": "deploy"`}},
		"https://oidc.codefresh.io":   {narrow: []string{`"sub": "account:7:*"`}, wide: []string{`"scm_ref": "main"`}},
	} {
		issuer := sharedissuer.Of(new(config), iss)
		for _, claims := range c.narrow {
			if problem := issuer.Problem(roleWith(t, claims)); problem != "" {
				t.Errorf("%s, %s: %s", iss, claims, problem)
			}
		}
		for _, claims := range append(c.wide, ``, `"sub": "*"`, `"sub": "**"`, `"aud": "conclave"`, `"iss": "`+iss+`"`) {
			role := roleWith(t, claims)
			if issuer.Problem(role) == "" {
				t.Errorf("%s accepts a role with %s", iss, claims)
			}
			role.BoundSubject = "one"
			if issuer.Problem(role) != "" {
				t.Errorf("%s rejects a role with a subject and %s", iss, claims)
			}
		}
	}
}

func TestWhatTellsTheIssuer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		config    *config
		iss, want string
		isUnknown bool
	}{
		{config: &config{OidcDiscoveryUrl: github}, want: "GitHub"},
		{config: &config{BoundIssuer: "https://GitLab.com/"}, want: "GitLab"},
		{config: &config{BoundIssuer: "accounts.google.com"}, want: "Google"},
		{config: &config{OidcDiscoveryUrl: personal}, want: "personal"},
		{config: &config{JwksUrl: github + "/.well-known/jwks"}, want: "GitHub"},
		{config: &config{JwksUrl: "https://www.googleapis.com/oauth2/v3/certs"}, want: "Google"},
		{config: &config{JwksUrl: "https://login.microsoftonline.com/acme/discovery/v2.0/keys"}, want: "Entra"},
		{config: &config{JwksUrl: "https://127.0.0.1/keys"}, iss: gitlab, want: "GitLab", isUnknown: true},
		{config: new(config), iss: github + "/enterprise", want: "GitHub", isUnknown: true},
		{config: new(config), iss: "https://gitlab.com.example", isUnknown: true},
		{config: &config{OidcDiscoveryUrl: github + "/enterprise"}, iss: github + "/enterprise"},
		{config: &config{JwksUrl: "https://login.microsoftonline.com/common/discovery/v2.0/keys", BoundIssuer: entra}, iss: entra},
		{config: &config{OidcDiscoveryUrl: "https://gitlab.example.com"}},
	} {
		problem := sharedissuer.Of(c.config, c.iss).Problem(roleWith(t, ""))
		if (problem == "") != (c.want == "") || !strings.Contains(problem, c.want) {
			t.Errorf("%v with %q: %q, want %q", c.config, c.iss, problem, c.want)
		}
		if doubt := sharedissuer.Doubt(c.config, roleWith(t, `"ref": "main"`)); (doubt != "") != c.isUnknown {
			t.Errorf("%v: the doubt is %q", c.config, doubt)
		}
		if doubt := sharedissuer.Doubt(c.config, roleWith(t, `"repository": "acme/api"`)); doubt != "" {
			t.Errorf("%v with a bound role: %s", c.config, doubt)
		}
	}
}
