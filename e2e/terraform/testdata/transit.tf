resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_cache_config" "transit" {
  backend = vault_mount.transit.path
  size    = var.updated ? 600 : 500
}

resource "vault_transit_secret_backend_key" "orders" {
  backend                = vault_mount.transit.path
  name                   = "orders"
  deletion_allowed       = true
  exportable             = true
  allow_plaintext_backup = true
  min_encryption_version = var.updated ? 1 : 0
  auto_rotate_period     = var.updated ? 86400 : 3600
}

resource "vault_transit_secret_backend_key" "lookup" {
  backend               = vault_mount.transit.path
  name                  = "lookup"
  type                  = "chacha20-poly1305"
  derived               = true
  convergent_encryption = true
  deletion_allowed      = true
}

resource "vault_transit_secret_backend_key" "signing" {
  for_each         = toset(["ed25519", "ecdsa-p256", "rsa-2048"])
  backend          = vault_mount.transit.path
  name             = each.key
  type             = each.key
  deletion_allowed = true
}

resource "vault_transit_secret_backend_key" "hmac" {
  backend          = vault_mount.transit.path
  name             = "hmac"
  type             = "hmac"
  key_size         = 64
  deletion_allowed = true
}

data "vault_transit_encrypt" "order" {
  backend   = vault_mount.transit.path
  key       = vault_transit_secret_backend_key.orders.name
  plaintext = "an order"
}

data "vault_transit_decrypt" "order" {
  backend    = vault_mount.transit.path
  key        = vault_transit_secret_backend_key.orders.name
  ciphertext = data.vault_transit_encrypt.order.ciphertext

  lifecycle {
    postcondition {
      condition     = self.plaintext == "an order"
      error_message = "The plaintext differs."
    }
  }
}

data "vault_transit_sign" "release" {
  path  = vault_mount.transit.path
  name  = vault_transit_secret_backend_key.signing["ecdsa-p256"].name
  input = base64encode("a release")
}

data "vault_transit_verify" "release" {
  path      = vault_mount.transit.path
  name      = vault_transit_secret_backend_key.signing["ecdsa-p256"].name
  input     = base64encode("a release")
  signature = data.vault_transit_sign.release.signature

  lifecycle {
    postcondition {
      condition     = self.valid
      error_message = "The signature is not valid."
    }
  }
}
