terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

provider "vault" {}

variable "updated" {
  description = "Whether this is the second apply, which changes the resources."
  type        = bool
}

variable "conclave" {
  description = "False for Vault's development server, which lacks Raft and the Enterprise features."
  type        = bool
}

variable "ca" {
  type = string
}

variable "databases" {
  type = map(object({ host = string, port = number, username = string, password = string }))
}

locals {
  ttl      = var.updated ? 1200 : 600
  text     = var.updated ? "second" : "first"
  policies = var.updated ? ["app", "ops"] : ["app"]
  cidrs    = var.updated ? ["127.0.0.0/8", "10.1.2.3"] : ["127.0.0.0/8"]
}
