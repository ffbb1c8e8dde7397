# Settings whose text means something else in an item that is created in Conclave.
variable "standin_url" { type = string }
variable "standin_ca" { type = string }
variable "jwks_url" { type = string }
variable "first_password" { type = string }

resource "vault_policy" "default" {
  name   = "default"
  policy = <<-EOT
    path "auth/token/lookup-self" { capabilities = ["read"] }
    path "auth/token/lookup"      { capabilities = ["update"] }
  EOT
}

resource "vault_policy" "job" {
  name   = "job"
  policy = <<-EOT
    path "auth/token/create-orphan" { capabilities = ["update"] }
    path "+/creds/*"                { capabilities = ["read"] }
    path "secret/*"                 { capabilities = ["create", "read"] }
  EOT
}

resource "vault_mount" "secret" {
  path = "secret"
  type = "kv"
}

resource "vault_mount" "rotated" {
  path = "rotated"
  type = "database"
}

# Vault uses TLS here, without verification.
resource "vault_database_secret_backend_connection" "rotated_postgresql" {
  backend       = vault_mount.rotated.path
  name          = "postgresql"
  allowed_roles = ["*"]
  postgresql {
    connection_url = "postgresql://{{username}}:{{password}}@${local.postgresql.host}:${local.postgresql.port}/postgres"
    username       = "vault"
    password       = var.first_password
  }
}

resource "vault_database_secret_backend_connection" "rotated_mysql" {
  backend       = vault_mount.rotated.path
  name          = "mysql"
  allowed_roles = ["*"]
  mysql {
    connection_url = "{{username}}:{{password}}@tcp(${local.mysql.host}:${local.mysql.port})/"
    username       = "vault"
    password       = var.first_password
  }
}

resource "vault_database_secret_backend_role" "rotated" {
  for_each = {
    postgresql = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"
    mysql      = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"
  }
  backend             = vault_mount.rotated.path
  name                = each.key
  db_name             = each.key
  creation_statements = [each.value]
}

resource "vault_jwt_auth_backend" "nomad" {
  path               = "nomad"
  jwks_url           = var.jwks_url
  jwt_supported_algs = ["RS256", "ES256", "EdDSA"]
}

resource "vault_jwt_auth_backend_role" "job" {
  backend         = vault_jwt_auth_backend.nomad.path
  role_name       = "job"
  role_type       = "jwt"
  user_claim      = "sub"
  bound_audiences = ["vault"]
  token_policies  = [vault_policy.job.name]
}

resource "vault_kubernetes_auth_backend_role" "any" {
  backend                          = vault_auth_backend.kubernetes["full"].path
  role_name                        = "any"
  bound_service_account_names      = ["*"]
  bound_service_account_namespaces = ["*"]
}
