resource "vault_namespace" "team" {
  count           = var.conclave ? 1 : 0
  path            = "shop"
  custom_metadata = { owner = local.text }
}

resource "vault_namespace" "child" {
  count     = var.conclave ? 1 : 0
  namespace = vault_namespace.team[0].path
  path      = "web"
}

resource "vault_mount" "in_namespace" {
  count     = var.conclave ? 1 : 0
  namespace = vault_namespace.child[0].path_fq
  path      = "kv"
  type      = "kv-v2"
}

resource "vault_kv_secret_v2" "in_namespace" {
  count     = var.conclave ? 1 : 0
  namespace = vault_namespace.child[0].path_fq
  mount     = vault_mount.in_namespace[0].path
  name      = "app"
  data_json = jsonencode({ key = local.text })
}

data "vault_namespace" "team" {
  count = var.conclave ? 1 : 0
  path  = vault_namespace.team[0].path
}

data "vault_namespaces" "all" {
  count      = var.conclave ? 1 : 0
  depends_on = [vault_namespace.child]
}
