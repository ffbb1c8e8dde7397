resource "vault_auth_backend" "cert" {
  type = "cert"
}

resource "vault_cert_auth_backend_role" "minimal" {
  backend     = vault_auth_backend.cert.path
  name        = "minimal"
  certificate = var.ca
}

resource "vault_cert_auth_backend_role" "web" {
  backend                      = vault_auth_backend.cert.path
  name                         = "web"
  certificate                  = var.ca
  display_name                 = local.text
  allowed_names                = ["${local.text}.example.com"]
  allowed_common_names         = ["web.example.com"]
  allowed_dns_sans             = ["*.example.com"]
  allowed_email_sans           = ["web@example.com"]
  allowed_uri_sans             = ["spiffe://example.com/*"]
  allowed_organizational_units = ["web"]
  required_extensions          = ["1.2.3.4:value"]
  ocsp_enabled                 = true
  ocsp_fail_open               = var.updated
  ocsp_ca_certificates         = var.ca
  ocsp_servers_override        = ["http://ocsp.example.com"]
  ocsp_query_all_servers       = true
  ocsp_max_retries             = 2
  ocsp_this_update_max_age     = 3600
  token_policies               = local.policies
  token_ttl                    = local.ttl
  token_bound_cidrs            = local.cidrs
}
