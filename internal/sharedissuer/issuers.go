package sharedissuer

import (
	"slices"
	"strings"
)

type globs = map[string]func(string) bool

// issuers are listed in docs/access/jwt.md too. A claim that another customer can obtain is missing
// on purpose: anybody can call a public reusable workflow, or make an actor trigger one.
var issuers = []Issuer{
	{
		name: "GitHub Actions", example: "repository or repository_owner in its bound_claims",
		shared: []string{"token.actions.githubusercontent.com"}, prefixes: []string{"token.actions.githubusercontent.com/"},
		exact: []string{"repository_id", "repository_owner", "repository_owner_id", "enterprise", "enterprise_id"},
		globs: globs{
			"repository": startsWithOwner, "workflow_ref": startsWithOwner,
			"sub": startsWith("repo:*/", "repository_id:*:", "repository_owner:*:", "repository_owner_id:*:"),
		},
	},
	{
		name: "GitLab.com", example: "project_path, namespace_id or groups_direct in its bound_claims",
		shared: []string{"gitlab.com"}, prefixes: []string{"gitlab.com/oauth/", "gitlab.com/-/"},
		exact: []string{"project_id", "namespace_id", "job_project_id", "job_namespace_id", "user_id", "user_login", "nickname", "preferred_username"},
		globs: globs{
			"sub": startsWith("project_path:*/", "project_id:*:"), "email": endsWithDomain, "user_email": endsWithDomain,
			"project_path": startsWithOwner, "namespace_path": startsWithOwner, "job_project_path": startsWithOwner, "job_namespace_path": startsWithOwner,
			"groups": startsWithOwner, "groups_direct": startsWithOwner,
			"https://gitlab.org/claims/groups/owner":      startsWithOwner,
			"https://gitlab.org/claims/groups/maintainer": startsWithOwner,
			"https://gitlab.org/claims/groups/developer":  startsWithOwner,
		},
	},
	{
		name: "Google", example: "hd or email in its bound_claims",
		shared: []string{"accounts.google.com"}, prefixes: []string{"www.googleapis.com/oauth2/"},
		exact: []string{"sub", "hd", "google/compute_engine/project_id", "google/compute_engine/project_number", "google/compute_engine/instance_id"},
		globs: globs{"email": endsWithDomain},
	},
	{ // before Entra ID, whose prefix it has
		name: "Microsoft's personal accounts", example: "oid in its bound_claims",
		shared: []string{"login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0"},
		exact:  []string{"sub", "oid"},
	},
	{
		name: "Microsoft Entra ID", example: "tid in its bound_claims, or the bound_issuer of your tenant in the config",
		prefixes: []string{"login.microsoftonline.com/", "login.windows.net/", "sts.windows.net/"},
		exact:    []string{"sub", "oid", "tid", "groups"},
	},
	{
		name: "HCP Terraform", example: "terraform_organization_id in its bound_claims",
		shared: []string{"app.terraform.io", "app.eu.terraform.io"}, prefixes: []string{"app.terraform.io/", "app.eu.terraform.io/"},
		exact: []string{"terraform_organization_id", "terraform_organization_name", "terraform_project_id", "terraform_workspace_id"},
		globs: globs{"sub": startsWithOrganization, "terraform_full_workspace": startsWithOrganization},
	},
	{
		name: "Buildkite", example: "organization_slug in its bound_claims",
		shared: []string{"agent.buildkite.com"}, prefixes: []string{"agent.buildkite.com/"},
		exact: []string{"organization_id", "organization_slug", "pipeline_id", "cluster_id"},
		globs: globs{"sub": startsWithOrganization},
	},
	{
		name: "Codefresh", example: "account_id in its bound_claims",
		shared: []string{"oidc.codefresh.io"}, prefixes: []string{"oidc.codefresh.io/"},
		exact: []string{"account_id", "account_name", "pipeline_id"},
		globs: globs{"sub": startsWith("account:*:")},
	},
}

var startsWithOwner, startsWithOrganization = startsWith("*/"), startsWith("organization:*:")

// startsWith returns a test for patterns that spell out one of the forms before their first star.
// In a form, the star stands for the customer's name. The character after that name is required,
// because anybody can register a name that matches "acme*".
func startsWith(forms ...string) func(string) bool {
	return func(pattern string) bool {
		literal, _, _ := strings.Cut(pattern, "*")
		return slices.ContainsFunc(forms, func(form string) bool {
			before, after, _ := strings.Cut(form, "*")
			rest, ok := strings.CutPrefix(literal, before)
			return ok && strings.Index(rest, after) > 0
		})
	}
}

// endsWithDomain reports whether a pattern for email addresses spells out the domain of a customer.
func endsWithDomain(pattern string) bool {
	_, domain, _ := strings.Cut(pattern[strings.LastIndexByte(pattern, '*'):], "@")
	if strings.HasSuffix(domain, ".gserviceaccount.com") { // the others have the default accounts of all projects
		return strings.HasSuffix(domain, ".iam.gserviceaccount.com") && !strings.HasPrefix(domain, "gcp-sa-")
	}
	return !slices.Contains([]string{"", "gmail.com", "googlemail.com"}, domain)
}
