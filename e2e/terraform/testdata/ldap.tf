variable "ldap" { type = map(string) }

resource "vault_ldap_auth_backend" "staff" {
  path           = "staff"
  description    = "staff" # the provider cannot update it
  url            = var.ldap.url
  certificate    = var.ldap.certificate
  binddn         = var.ldap.binddn
  bindpass       = var.ldap.bindpass
  userdn         = var.ldap.userdn
  userattr       = "sAMAccountName"
  groupdn        = var.ldap.groupdn
  groupfilter    = "(member={{.UserDN}})"
  token_ttl      = local.ttl
  token_policies = local.policies
}

resource "vault_ldap_auth_backend_group" "admins" {
  backend   = vault_ldap_auth_backend.staff.path
  groupname = "Site Admins"
  policies  = local.policies
}

resource "vault_ldap_auth_backend_user" "ann" {
  backend  = vault_ldap_auth_backend.staff.path
  username = "ann"
  policies = local.policies
  groups   = var.updated ? [] : ["site admins", "dev"]
}

resource "vault_ldap_secret_backend" "directory" {
  path            = "directory"
  description     = local.text
  url             = var.ldap.url
  certificate     = var.ldap.certificate
  binddn          = var.ldap.binddn
  bindpass        = var.ldap.bindpass
  userdn          = var.ldap.userdn
  request_timeout = var.updated ? 60 : 30
}

resource "vault_ldap_secret_backend_static_role" "billing" {
  mount           = vault_ldap_secret_backend.directory.path
  role_name       = "billing"
  username        = "billing"
  dn              = "cn=billing,${var.ldap.userdn}"
  rotation_period = local.ttl
}

resource "vault_ldap_secret_backend_dynamic_role" "ci" {
  mount         = vault_ldap_secret_backend.directory.path
  role_name     = "ci"
  default_ttl   = local.ttl
  creation_ldif = <<-EOT
    dn: cn={{.Username}},${var.ldap.userdn}
    objectClass: person
    sn: ${local.text}
    userPassword: {{.Password}}
  EOT
  deletion_ldif = <<-EOT
    dn: cn={{.Username}},${var.ldap.userdn}
    changetype: delete
  EOT
}

data "vault_ldap_static_credentials" "billing" {
  mount     = vault_ldap_secret_backend.directory.path
  role_name = vault_ldap_secret_backend_static_role.billing.role_name
}

data "vault_ldap_dynamic_credentials" "ci" {
  mount     = vault_ldap_secret_backend.directory.path
  role_name = vault_ldap_secret_backend_dynamic_role.ci.role_name
}

resource "vault_identity_mfa_totp" "app" {
  issuer = local.text
  digits = 8
}

resource "vault_identity_mfa_login_enforcement" "staff" {
  name                  = "staff"
  mfa_method_ids        = [vault_identity_mfa_totp.app.method_id]
  auth_method_accessors = [vault_ldap_auth_backend.staff.accessor]
  auth_method_types     = var.updated ? ["ldap"] : []
}
