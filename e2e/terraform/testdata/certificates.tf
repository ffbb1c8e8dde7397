resource "vault_mount" "root_ca" {
  path                  = "pki"
  type                  = "pki"
  max_lease_ttl_seconds = 315360000
}

resource "vault_mount" "issuing_ca" {
  path                  = "pki-int"
  type                  = "pki"
  max_lease_ttl_seconds = 157680000
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend      = vault_mount.root_ca.path
  type         = "internal"
  common_name  = "Example Root CA"
  issuer_name  = "root"
  key_type     = "ec"
  key_bits     = 256
  ttl          = "87600h"
  organization = "Example"
}

resource "vault_pki_secret_backend_issuer" "root" {
  backend                 = vault_mount.root_ca.path
  issuer_ref              = vault_pki_secret_backend_root_cert.root.issuer_id
  issuer_name             = "root"
  leaf_not_after_behavior = var.updated ? "truncate" : "err"
}

resource "vault_pki_secret_backend_key" "spare" {
  backend  = vault_mount.root_ca.path
  type     = "internal"
  key_name = local.text
  key_type = "ec"
  key_bits = 256
}

resource "vault_pki_secret_backend_intermediate_cert_request" "issuing" {
  backend     = vault_mount.issuing_ca.path
  type        = "internal"
  common_name = "Example Issuing CA"
}

resource "vault_pki_secret_backend_root_sign_intermediate" "issuing" {
  backend               = vault_mount.root_ca.path
  issuer_ref            = vault_pki_secret_backend_root_cert.root.issuer_id
  csr                   = vault_pki_secret_backend_intermediate_cert_request.issuing.csr
  common_name           = "Example Issuing CA"
  ttl                   = "43800h"
  permitted_dns_domains = ["example.com"]
}

resource "vault_pki_secret_backend_intermediate_set_signed" "issuing" {
  backend     = vault_mount.issuing_ca.path
  certificate = vault_pki_secret_backend_root_sign_intermediate.issuing.certificate
}

resource "vault_pki_secret_backend_config_issuers" "issuing" {
  backend                       = vault_mount.issuing_ca.path
  default                       = vault_pki_secret_backend_intermediate_set_signed.issuing.imported_issuers[0]
  default_follows_latest_issuer = var.updated
}

resource "vault_pki_secret_backend_config_cluster" "issuing" {
  backend  = vault_mount.issuing_ca.path
  path     = "https://${local.text}.example.com/v1/pki-int"
  aia_path = "http://pki.example.com/v1/pki-int"
}

resource "vault_pki_secret_backend_config_urls" "issuing" {
  backend                 = vault_mount.issuing_ca.path
  issuing_certificates    = ["http://${local.text}.example.com/v1/pki-int/ca"]
  crl_distribution_points = ["http://pki.example.com/v1/pki-int/crl"]
  ocsp_servers            = ["http://pki.example.com/v1/pki-int/ocsp"]
}

resource "vault_pki_secret_backend_crl_config" "issuing" {
  backend      = vault_mount.issuing_ca.path
  expiry       = var.updated ? "48h" : "96h"
  auto_rebuild = true
}

resource "vault_pki_secret_backend_config_auto_tidy" "issuing" {
  backend           = vault_mount.issuing_ca.path
  enabled           = true
  tidy_cert_store   = true
  interval_duration = var.updated ? "2h" : "1h"
}

resource "vault_pki_secret_backend_role" "minimal" {
  backend = vault_mount.issuing_ca.path
  name    = "minimal"
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_mount.issuing_ca.path
  name             = "web"
  ttl              = local.ttl
  max_ttl          = 86400
  key_type         = "ec"
  key_bits         = 256
  allowed_domains  = ["example.com", "${local.text}.example.com"]
  allow_subdomains = true
  allow_localhost  = false
  allow_ip_sans    = false
  allowed_uri_sans = ["spiffe://example.com/*"]
  client_flag      = var.updated
  key_usage        = ["DigitalSignature"]
  ou               = ["web"]
  organization     = ["Example"]
}

resource "vault_pki_secret_backend_role" "signing" {
  backend          = vault_mount.issuing_ca.path
  name             = "signing"
  key_type         = "any"
  key_bits         = 0
  allowed_domains  = ["example.com"]
  allow_subdomains = true
}

resource "vault_pki_secret_backend_cert" "web" {
  depends_on  = [vault_pki_secret_backend_config_issuers.issuing]
  backend     = vault_mount.issuing_ca.path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "${local.text}.example.com"
  alt_names   = ["www.example.com"]
  ttl         = "12h"
  revoke      = true
}

resource "vault_pki_secret_backend_sign" "web" {
  depends_on  = [vault_pki_secret_backend_config_issuers.issuing]
  backend     = vault_mount.issuing_ca.path
  name        = vault_pki_secret_backend_role.signing.name
  csr         = var.csr
  common_name = "signed.example.com"
  ttl         = "12h"
}

data "vault_pki_secret_backend_issuers" "root" {
  backend = vault_pki_secret_backend_issuer.root.backend
}

data "vault_pki_secret_backend_issuer" "root" {
  backend    = vault_pki_secret_backend_issuer.root.backend
  issuer_ref = vault_pki_secret_backend_issuer.root.issuer_id
}

variable "csr" {
  type = string
}

resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "users" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_ssh_secret_backend_role" "users" {
  backend                 = vault_mount.ssh.path
  name                    = "users"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "deploy,${local.text}"
  default_user            = "deploy"
  allowed_extensions      = "permit-pty,permit-port-forwarding"
  default_extensions      = { permit-pty = "" }
  ttl                     = local.ttl
  max_ttl                 = 86400

  allowed_user_key_config {
    type    = "rsa"
    lengths = [3072, 4096]
  }
}

resource "vault_ssh_secret_backend_role" "hosts" {
  backend                 = vault_mount.ssh.path
  name                    = "hosts"
  key_type                = "ca"
  allow_host_certificates = true
  allowed_domains         = "example.com"
  allow_subdomains        = true
  allow_bare_domains      = var.updated
}

resource "vault_ssh_secret_backend_role" "otp" {
  backend      = vault_mount.ssh.path
  name         = "otp"
  key_type     = "otp"
  default_user = local.text
  cidr_list    = "10.0.0.0/8"
}
