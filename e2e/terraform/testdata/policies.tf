data "vault_policy_document" "app" {
  rule {
    path         = "kv/data/${local.text}/*"
    capabilities = ["read", "create"]
    description  = "application secrets"
    allowed_parameter {
      key   = "*"
      value = []
    }
    max_wrapping_ttl = "1h"
  }
}

resource "vault_policy" "app" {
  name   = "app"
  policy = data.vault_policy_document.app.hcl
}

resource "vault_password_policy" "strong" {
  name   = "strong"
  policy = <<-EOT
    length = ${var.updated ? 32 : 24}
    rule "charset" {
      charset = "abcdefghijklmnopqrstuvwxyz0123456789"
    }
  EOT
}
