resource "vault_quota_rate_limit" "global" {
  name = "global"
  rate = 100 * local.ttl
}

resource "vault_quota_rate_limit" "mount" {
  name           = "mount"
  path           = "${vault_mount.kv.path}/"
  rate           = local.ttl + 0.5
  interval       = 2
  block_interval = 5
}

resource "vault_quota_rate_limit" "method" {
  name = "method"
  path = "auth/${vault_auth_backend.approle.path}/"
  rate = local.ttl
}

resource "vault_quota_rate_limit" "secret" {
  name = "secret"
  path = "${vault_mount.kv.path}/data/app/plain"
  rate = local.ttl
}

resource "vault_quota_rate_limit" "grouped" {
  count          = var.conclave ? 1 : 0
  name           = "grouped"
  path           = "${vault_mount.kv1.path}/app/*"
  rate           = local.ttl
  group_by       = "entity_then_ip"
  secondary_rate = 100
}

resource "vault_quota_rate_limit" "namespace" {
  count       = var.conclave ? 1 : 0
  name        = "namespace"
  path        = "${vault_namespace.team[0].path}/"
  rate        = local.ttl
  inheritable = true
}

resource "vault_quota_lease_count" "database" {
  count      = var.conclave ? 1 : 0
  name       = "database"
  path       = "${vault_mount.database.path}/"
  max_leases = local.ttl
}

resource "vault_quota_config" "this" {
  enable_rate_limit_audit_logging = true
}
