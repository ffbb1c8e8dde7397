resource "vault_mount" "kv1" {
  path = "kv1"
  type = "kv"
}

resource "vault_mount" "kv1_explicit" {
  path    = var.updated ? "moved/kv1" : "team/kv1"
  type    = "kv"
  options = { version = "1" }
}

resource "vault_mount" "kv2_alias" {
  path = "kv2-alias"
  type = "kv-v2"
}

resource "vault_mount" "kv" {
  path                         = "kv"
  type                         = "kv"
  options                      = { version = "2" }
  description                  = local.text
  default_lease_ttl_seconds    = local.ttl
  max_lease_ttl_seconds        = 2 * local.ttl
  listing_visibility           = var.updated ? "hidden" : "unauth"
  audit_non_hmac_request_keys  = [local.text]
  audit_non_hmac_response_keys = [local.text]
}

resource "vault_mount" "flags" {
  path                        = "flags"
  type                        = "kv"
  seal_wrap                   = true
  force_no_cache              = true
  passthrough_request_headers = ["X-Trace"]
  allowed_response_headers    = ["X-Trace"]
}

resource "vault_kv_secret" "app" {
  path      = "${vault_mount.kv1.path}/app/db"
  data_json = jsonencode({ password = local.text, port = 5432 })
}

resource "vault_kv_secret_backend_v2" "kv" {
  mount                = vault_mount.kv.path
  max_versions         = var.updated ? 7 : 5
  delete_version_after = 100 * local.ttl
}

resource "vault_kv_secret_v2" "plain" {
  mount     = vault_kv_secret_backend_v2.kv.mount
  name      = "app/plain"
  data_json = jsonencode({ password = local.text })
}

resource "vault_kv_secret_v2" "described" {
  mount               = vault_kv_secret_backend_v2.kv.mount
  name                = "app/described"
  delete_all_versions = true
  data_json           = jsonencode({ password = local.text })
  custom_metadata {
    max_versions         = 3
    delete_version_after = 50 * local.ttl
    data                 = { owner = local.text }
  }
}

resource "vault_kv_secret_v2" "write_only" {
  mount                = vault_kv_secret_backend_v2.kv.mount
  name                 = "app/write-only"
  data_json_wo         = jsonencode({ password = local.text })
  data_json_wo_version = var.updated ? 2 : 1
}

resource "vault_generic_secret" "kv1" {
  path      = "${vault_mount.kv1.path}/generic"
  data_json = jsonencode({ key = local.text })
}

resource "vault_generic_secret" "kv2" {
  path      = "${vault_kv_secret_backend_v2.kv.mount}/generic"
  data_json = jsonencode({ key = local.text })
}

data "vault_kv_secret" "app" {
  path = vault_kv_secret.app.path
}

data "vault_kv_secrets_list" "app" {
  path       = "${vault_mount.kv1.path}/app"
  depends_on = [vault_kv_secret.app]
}

data "vault_kv_secret_v2" "plain" {
  mount = vault_mount.kv.path
  name  = vault_kv_secret_v2.plain.name
  lifecycle {
    postcondition {
      condition     = self.data.password == local.text
      error_message = "The secret has another value."
    }
  }
}

data "vault_kv_secret_subkeys_v2" "plain" {
  mount = vault_mount.kv.path
  name  = vault_kv_secret_v2.plain.name
}

data "vault_kv_secrets_list_v2" "app" {
  mount      = vault_mount.kv.path
  name       = "app"
  depends_on = [vault_kv_secret_v2.plain]
}

data "vault_generic_secret" "kv2" {
  path = vault_generic_secret.kv2.path
}

ephemeral "vault_kv_secret_v2" "plain" {
  mount    = vault_mount.kv.path
  mount_id = vault_kv_secret_v2.plain.id
  name     = vault_kv_secret_v2.plain.name
}
