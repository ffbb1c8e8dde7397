resource "vault_identity_oidc" "issuer" {
  issuer = "https://${local.text}.example.com"
}

resource "vault_identity_oidc_key" "apps" {
  name            = "apps"
  algorithm       = var.updated ? "ES256" : "RS256"
  rotation_period = 100 * local.ttl
}

resource "vault_identity_oidc_role" "billing" {
  name     = "billing"
  key      = vault_identity_oidc_key.apps.name
  ttl      = local.ttl
  template = "{\"groups\": {{identity.entity.groups.names}}}"
}

resource "vault_identity_oidc_key_allowed_client_id" "billing" {
  key_name          = vault_identity_oidc_key.apps.name
  allowed_client_id = vault_identity_oidc_role.billing.client_id
}
