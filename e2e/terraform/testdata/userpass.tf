resource "vault_auth_backend" "userpass" {
  type        = "userpass"
  path        = "people"
  description = local.text
  tune {
    default_lease_ttl            = "${local.ttl}s"
    max_lease_ttl                = "24h"
    listing_visibility           = var.updated ? "hidden" : "unauth"
    token_type                   = "default-service"
    audit_non_hmac_request_keys  = [local.text]
    audit_non_hmac_response_keys = [local.text]
  }
}

resource "vault_auth_backend" "moved" {
  type = "userpass"
  path = "guests-${local.text}"
}

resource "vault_generic_endpoint" "alice" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/alice"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "a long test passphrase", token_policies = local.policies, token_ttl = local.ttl })
}

# HashiCorp's tutorials use the deprecated field name.
resource "vault_generic_endpoint" "bob" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/bob"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "a long test passphrase", policies = local.policies })
}

data "vault_auth_backend" "userpass" {
  path = vault_auth_backend.userpass.path
}

data "vault_auth_backends" "userpass" {
  type       = "userpass"
  depends_on = [vault_auth_backend.userpass]
}
