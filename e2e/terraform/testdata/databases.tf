resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

locals {
  postgresql     = var.databases.postgresql
  mysql          = var.databases.mysql
  redis          = var.databases.redis
  postgresql_url = "postgresql://{{username}}:{{password}}@${local.postgresql.host}:${local.postgresql.port}/postgres?sslmode=disable"
}

resource "vault_database_secret_backend_connection" "minimal" {
  backend = vault_mount.database.path
  name    = "minimal"
  postgresql {
    connection_url = local.postgresql_url
    username       = local.postgresql.username
    password       = local.postgresql.password
  }
}

resource "vault_database_secret_backend_connection" "postgresql" {
  backend                  = vault_mount.database.path
  name                     = "postgresql"
  allowed_roles            = var.updated ? ["*"] : ["reader", "minimal", "billing", "reports"]
  password_policy          = vault_password_policy.strong.name
  root_rotation_statements = ["ALTER ROLE \"{{name}}\" PASSWORD '{{password}}'"]
  postgresql {
    connection_url          = local.postgresql_url
    username                = local.postgresql.username
    password                = local.postgresql.password
    max_open_connections    = 5
    max_idle_connections    = 2
    max_connection_lifetime = local.ttl
    password_authentication = "scram-sha-256"
    username_template       = "tf-{{random 12}}"
  }
}

resource "vault_database_secret_backend_connection" "mysql" {
  backend       = vault_mount.database.path
  name          = "mysql"
  allowed_roles = local.policies
  mysql {
    connection_url          = "{{username}}:{{password}}@tcp(${local.mysql.host}:${local.mysql.port})/"
    username                = local.mysql.username
    password_wo             = local.mysql.password
    password_wo_version     = 1
    max_connection_lifetime = 300
  }
}

resource "vault_database_secret_backend_connection" "redis" {
  backend       = vault_mount.database.path
  name          = "redis"
  allowed_roles = local.policies
  redis {
    host     = local.redis.host
    port     = local.redis.port
    username = local.redis.username
    password = local.redis.password
  }
}

resource "vault_database_secret_backend_role" "minimal" {
  backend             = vault_mount.database.path
  name                = "minimal"
  db_name             = vault_database_secret_backend_connection.postgresql.name
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"]
}

resource "vault_database_secret_backend_role" "reader" {
  backend = vault_mount.database.path
  name    = "reader"
  db_name = vault_database_secret_backend_connection.postgresql.name
  creation_statements = [
    "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';",
    "GRANT SELECT ON ALL TABLES IN SCHEMA public TO \"{{name}}\";",
  ]
  renew_statements      = ["ALTER ROLE \"{{name}}\" VALID UNTIL '{{expiration}}';"]
  revocation_statements = ["DROP ROLE IF EXISTS \"{{name}}\";"]
  rollback_statements   = ["DROP ROLE IF EXISTS \"{{name}}\";"]
  credential_type       = "password"
  default_ttl           = local.ttl
  max_ttl               = 2 * local.ttl
}

resource "vault_database_secret_backend_role" "redis" {
  backend             = vault_mount.database.path
  name                = "app"
  db_name             = vault_database_secret_backend_connection.redis.name
  creation_statements = [jsonencode(["~${local.text}:*", "+@read"])]
}

resource "vault_database_secret_backend_static_role" "billing" {
  backend             = vault_mount.database.path
  name                = "billing"
  db_name             = vault_database_secret_backend_connection.postgresql.name
  username            = "billing"
  rotation_period     = 100 * local.ttl
  rotation_statements = ["ALTER ROLE \"{{name}}\" PASSWORD '{{password}}';"]
}

resource "vault_database_secret_backend_static_role" "reports" {
  backend           = vault_mount.database.path
  name              = "reports"
  db_name           = vault_database_secret_backend_connection.postgresql.name
  username          = "reports"
  rotation_schedule = var.updated ? "0 3 * * SUN" : "0 2 * * SAT"
  rotation_window   = 7200
}

resource "vault_database_secrets_mount" "combined" {
  path        = "combined"
  description = local.text
  postgresql {
    name           = "shop"
    allowed_roles  = local.policies
    connection_url = local.postgresql_url
    username       = local.postgresql.username
    password       = local.postgresql.password
  }
}

# Vault cannot disable a mount with leases whose connection is already deleted.
ephemeral "vault_database_secret" "minimal" {
  count    = var.conclave ? 1 : 0
  mount    = vault_mount.database.path
  mount_id = vault_database_secret_backend_role.minimal.id
  name     = vault_database_secret_backend_role.minimal.name
}

resource "vault_database_secret_backend_connection" "keywords" {
  backend = vault_mount.database.path
  name    = "keywords"
  postgresql {
    connection_url = "host=${local.postgresql.host} port=${local.postgresql.port} user={{username}} password={{password}} dbname=postgres sslmode=disable"
    username       = "keywords"
    password       = "unescaped"
  }
  lifecycle {
    ignore_changes = [postgresql[0].connection_url] # Vault returns it percent-encoded
  }
}
