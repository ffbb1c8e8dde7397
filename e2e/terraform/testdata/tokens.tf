resource "vault_token_auth_backend_role" "minimal" {
  role_name = "minimal"
}

resource "vault_token_auth_backend_role" "ci" {
  role_name                = "ci"
  allowed_policies         = local.policies
  allowed_policies_glob    = ["team-*"]
  disallowed_policies      = ["admin"]
  disallowed_policies_glob = ["admin-*"]
  allowed_entity_aliases   = [local.text]
  orphan                   = true
  renewable                = !var.updated
  path_suffix              = "suffix"
  token_period             = local.ttl
  token_explicit_max_ttl   = 10 * local.ttl
  token_bound_cidrs        = local.cidrs
  token_no_default_policy  = true
  token_num_uses           = 100
  token_type               = "service"
}

resource "vault_token" "app" {
  policies        = local.policies
  display_name    = "app"
  ttl             = "1h"
  renewable       = true
  renew_min_lease = 60
  renew_increment = 3600
  metadata        = { purpose = "test" }
}

resource "vault_token" "from_role" {
  role_name = vault_token_auth_backend_role.minimal.role_name
  policies  = ["app"]
  period    = "1h"
}

resource "vault_token" "wrapped" {
  policies     = ["app"]
  no_parent    = true
  wrapping_ttl = "1h"
}
