# The verification contacts these servers.
locals {
  aws_unused = var.standin_url
}

resource "vault_kubernetes_auth_backend_config" "minimal" {
  kubernetes_host    = var.standin_url
  kubernetes_ca_cert = var.standin_ca
}

resource "vault_kubernetes_auth_backend_config" "full" {
  kubernetes_host    = var.standin_url
  kubernetes_ca_cert = var.standin_ca
}
