resource "vault_jwt_auth_backend" "minimal" {
  path                   = "jwt"
  jwt_validation_pubkeys = [trimspace(var.ca)]
}

resource "vault_jwt_auth_backend" "oidc" {
  path                   = "sso"
  type                   = "oidc"
  description            = local.text
  jwt_validation_pubkeys = [trimspace(var.ca)]
  bound_issuer           = "https://${local.text}.example.com"
  jwt_supported_algs     = ["ES256"]
  default_role           = "people"
  namespace_in_state     = var.updated
  oidc_response_mode     = "query"
  oidc_response_types    = ["code"]
  tune {
    default_lease_ttl  = "1h"
    max_lease_ttl      = "8h"
    listing_visibility = "unauth"
    token_type         = "default-service"
  }
}

resource "vault_jwt_auth_backend_role" "ci" {
  backend           = vault_jwt_auth_backend.minimal.path
  role_name         = "ci"
  role_type         = "jwt"
  user_claim        = "sub"
  bound_audiences   = ["conclave"]
  bound_subject     = local.text
  bound_claims_type = "glob"
  bound_claims      = { repository = "shop/*", ref = "main,release" }
  claim_mappings    = { actor = "actor" }
  groups_claim      = "groups"
  clock_skew_leeway = 30
  expiration_leeway = 60
  not_before_leeway = 60
  token_policies    = local.policies
  token_ttl         = local.ttl
  token_bound_cidrs = local.cidrs
}

resource "vault_jwt_auth_backend_role" "people" {
  backend                 = vault_jwt_auth_backend.oidc.path
  role_name               = "people"
  user_claim              = "/email"
  user_claim_json_pointer = true
  allowed_redirect_uris   = ["http://localhost:8250/oidc/callback"]
  oidc_scopes             = ["email", local.text]
  max_age                 = local.ttl
}
