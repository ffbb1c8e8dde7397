resource "vault_identity_entity" "alice" {
  name     = "alice"
  policies = local.policies
  metadata = { team = local.text }
  disabled = var.updated
}

resource "vault_identity_entity" "bob" {
  name              = "Bob"
  external_policies = true
}

resource "vault_identity_entity" "unnamed" {}

resource "vault_identity_entity_policies" "bob" {
  entity_id = vault_identity_entity.bob.id
  policies  = local.policies
  exclusive = false
}

resource "vault_identity_entity_alias" "alice" {
  name            = "alice"
  canonical_id    = vault_identity_entity.alice.id
  mount_accessor  = vault_auth_backend.userpass.accessor
  custom_metadata = { source = local.text }
}

resource "vault_identity_entity_alias" "bob" {
  name           = "Bob-${local.text}"
  canonical_id   = vault_identity_entity.bob.id
  mount_accessor = vault_jwt_auth_backend.oidc.accessor
}

resource "vault_identity_group" "developers" {
  name              = "developers"
  policies          = local.policies
  metadata          = { team = local.text }
  member_entity_ids = var.updated ? [vault_identity_entity.alice.id, vault_identity_entity.bob.id] : [vault_identity_entity.alice.id]
  member_group_ids  = [vault_identity_group.external.id]
}

resource "vault_identity_group" "external" {
  name     = "external"
  type     = "external"
  policies = local.policies
}

resource "vault_identity_group_alias" "external" {
  name           = "Staff-${local.text}"
  canonical_id   = vault_identity_group.external.id
  mount_accessor = vault_jwt_auth_backend.oidc.accessor
}

resource "vault_identity_group" "everyone" {
  name                       = "everyone"
  external_policies          = true
  external_member_entity_ids = true
  external_member_group_ids  = true
}

resource "vault_identity_group_policies" "everyone" {
  group_id = vault_identity_group.everyone.id
  policies = local.policies
}

resource "vault_identity_group_member_entity_ids" "everyone" {
  group_id          = vault_identity_group.everyone.id
  member_entity_ids = [var.updated ? vault_identity_entity.bob.id : vault_identity_entity.alice.id]
  exclusive         = false
}

resource "vault_identity_group_member_group_ids" "everyone" {
  group_id         = vault_identity_group.everyone.id
  member_group_ids = [vault_identity_group.developers.id]
}

data "vault_identity_entity" "alice" {
  alias_id = vault_identity_entity_alias.alice.id
}

data "vault_identity_group" "external" {
  alias_id = vault_identity_group_alias.external.id
}

data "vault_identity_group" "developers" {
  group_name = vault_identity_group.developers.name
}
