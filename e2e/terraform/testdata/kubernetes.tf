resource "vault_auth_backend" "kubernetes" {
  for_each = toset(["minimal", "full"])
  type     = "kubernetes"
  path     = "kubernetes-${each.key}"
}

resource "vault_kubernetes_auth_backend_config" "minimal" {
  backend            = vault_auth_backend.kubernetes["minimal"].path
  kubernetes_host    = "https://kubernetes.example.com"
  kubernetes_ca_cert = var.ca
}

resource "vault_kubernetes_auth_backend_config" "full" {
  backend                = vault_auth_backend.kubernetes["full"].path
  kubernetes_host        = "https://${local.text}.example.com:6443"
  kubernetes_ca_cert     = var.ca
  token_reviewer_jwt     = "e30.e30.e30"
  disable_local_ca_jwt   = true
  disable_iss_validation = true
  issuer                 = "https://kubernetes.default.svc"
}

resource "vault_kubernetes_auth_backend_role" "minimal" {
  backend                          = vault_auth_backend.kubernetes["minimal"].path
  role_name                        = "minimal"
  bound_service_account_names      = ["web"]
  bound_service_account_namespaces = ["shop"]
}

resource "vault_kubernetes_auth_backend_role" "web" {
  backend                          = vault_auth_backend.kubernetes["full"].path
  role_name                        = "web"
  bound_service_account_names      = ["web", local.text]
  bound_service_account_namespaces = ["*"]
  audience                         = "conclave"
  alias_name_source                = "serviceaccount_name"
  token_policies                   = local.policies
  token_period                     = local.ttl
  token_bound_cidrs                = local.cidrs
}

data "vault_kubernetes_auth_backend_config" "full" {
  backend = vault_kubernetes_auth_backend_config.full.backend
}

data "vault_kubernetes_auth_backend_role" "web" {
  backend   = vault_kubernetes_auth_backend_role.web.backend
  role_name = vault_kubernetes_auth_backend_role.web.role_name
}
