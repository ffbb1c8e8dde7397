# A team with its environments and members. See docs/access/teams-in-git.md.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "name" {
  description = "The name of the team."
  type        = string
}

variable "environments" {
  description = "The environments, with which an operator creates the team. Removing one here does not remove it. With null, an admin manages the members of an existing team."
  type        = set(string)
  default     = null
}

variable "members" {
  description = "The role of each person in each environment, as { \"userpass:ada\" = { prod = \"admin\" } }."
  type        = map(map(string))
  default     = {}
}

variable "groups" {
  description = "The same for groups of an identity provider."
  type        = map(map(string))
  default     = {}
}

variable "short_lived" {
  description = "Whether developers can use the team's roles for short-lived credentials. It requires environments."
  type        = bool
  default     = false
}

locals {
  roles = merge(flatten([
    for kind, all in { members = var.members, groups = var.groups } : [
      for name, roles in all : { for environment, role in roles : "${environment}/${kind}/${name}" => role }
    ]
  ])...)
}

resource "vault_generic_endpoint" "team" {
  count                = var.environments == null ? 0 : 1
  path                 = "sys/teams/${var.name}"
  ignore_absent_fields = true
  disable_delete       = true
  data_json            = jsonencode({ environment_names = sort(var.environments), short_lived = var.short_lived })
}

resource "vault_generic_endpoint" "role" {
  for_each             = local.roles
  depends_on           = [vault_generic_endpoint.team]
  path                 = "sys/teams/${var.name}/${each.key}"
  ignore_absent_fields = true
  data_json            = jsonencode({ role = each.value })
}

# A destroy deletes the team before its roles, because an existing team must keep an admin.
resource "vault_generic_endpoint" "deletion" {
  count        = var.environments == null ? 0 : 1
  depends_on   = [vault_generic_endpoint.team, vault_generic_endpoint.role]
  path         = "sys/teams/${var.name}"
  disable_read = true
  data_json    = "{}"
}

output "name" {
  description = "The name of the team. A service that uses it is created after the team."
  value       = var.name
  depends_on  = [vault_generic_endpoint.deletion]
}
