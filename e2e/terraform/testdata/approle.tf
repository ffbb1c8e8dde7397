resource "vault_auth_backend" "approle" {
  type = "approle"
}

resource "vault_approle_auth_backend_role" "minimal" {
  backend   = vault_auth_backend.approle.path
  role_name = "minimal"
}

resource "vault_approle_auth_backend_role" "app" {
  backend                 = vault_auth_backend.approle.path
  role_name               = "app"
  role_id                 = "app-${local.text}"
  secret_id_bound_cidrs   = var.updated ? ["127.0.0.0/8", "10.1.2.3/32"] : ["127.0.0.0/8"]
  secret_id_num_uses      = 100
  secret_id_ttl           = 10 * local.ttl
  token_policies          = local.policies
  token_ttl               = local.ttl
  token_max_ttl           = 2 * local.ttl
  token_explicit_max_ttl  = 3 * local.ttl
  token_bound_cidrs       = local.cidrs
  token_no_default_policy = var.updated
  token_num_uses          = 50
  token_type              = "service"
}

resource "vault_approle_auth_backend_role_secret_id" "minimal" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.minimal.role_name
}

resource "vault_approle_auth_backend_role_secret_id" "app" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.app.role_name
  cidr_list = ["127.0.0.0/16"]
  metadata  = jsonencode({ host = local.text })
  ttl       = 3600
  num_uses  = 10
}

resource "vault_approle_auth_backend_role_secret_id" "custom" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.minimal.role_name
  secret_id = "a-custom-secret-id-for-this-test"
}

resource "vault_approle_auth_backend_role_secret_id" "wrapped" {
  backend               = vault_auth_backend.approle.path
  role_name             = vault_approle_auth_backend_role.minimal.role_name
  wrapping_ttl          = "1h"
  with_wrapped_accessor = true
}

resource "vault_approle_auth_backend_role_secret_id" "wrapping_token" {
  backend      = vault_auth_backend.approle.path
  role_name    = vault_approle_auth_backend_role.minimal.role_name
  wrapping_ttl = "1h"
}

data "vault_approle_auth_backend_role_id" "minimal" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.minimal.role_name
}

resource "vault_approle_auth_backend_login" "minimal" {
  backend   = vault_auth_backend.approle.path
  role_id   = data.vault_approle_auth_backend_role_id.minimal.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.minimal.secret_id
}

ephemeral "vault_approle_auth_backend_role_secret_id" "minimal" {
  backend   = vault_auth_backend.approle.path
  mount_id  = vault_approle_auth_backend_role.minimal.id
  role_name = vault_approle_auth_backend_role.minimal.role_name
}
