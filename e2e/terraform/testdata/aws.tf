variable "aws" {
  description = "The config/root for a stand-in of IAM and STS, in JSON."
  type        = string
}

locals {
  aws     = jsondecode(var.aws)
  aws_iam = "arn:aws:iam::123456789012"
  # The provider cannot set allow_loopback. No resource with this endpoint sends a request to it.
  aws_unused = replace(local.aws.sts_endpoint, "http://127.0.0.1", "https://localhost")
}

resource "vault_aws_secret_backend" "aws" {
  access_key                = local.aws.access_key
  secret_key                = local.aws.secret_key
  region                    = var.updated ? "eu-west-1" : "us-east-1"
  iam_endpoint              = local.aws_unused
  sts_endpoint              = local.aws_unused
  default_lease_ttl_seconds = local.ttl
}

resource "vault_aws_secret_backend_role" "user" {
  backend                  = vault_aws_secret_backend.aws.path
  name                     = "user"
  credential_type          = "iam_user"
  user_path                = "/conclave/"
  iam_groups               = local.policies
  iam_tags                 = { stage = local.text }
  permissions_boundary_arn = "${local.aws_iam}:policy/boundary"
  policy_document          = <<-EOT
    { "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*" }] }
  EOT
}

resource "vault_aws_secret_backend_role" "session" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "session"
  credential_type = "assumed_role"
  role_arns       = ["${local.aws_iam}:role/deploy"]
  policy_arns     = ["arn:aws:iam::aws:policy/ReadOnlyAccess"]
  default_sts_ttl = 2 * local.ttl
  max_sts_ttl     = 3600
  external_id     = local.text
  session_tags    = { stage = local.text }
}

# The stand-in has only the response fields that Conclave reads.
resource "vault_mount" "aws_static" {
  count = var.conclave ? 1 : 0
  path  = "aws-static"
  type  = "aws"
}

resource "vault_generic_endpoint" "aws_static" {
  count          = length(vault_mount.aws_static)
  path           = "${vault_mount.aws_static[0].path}/config/root"
  data_json      = var.aws
  disable_read   = true
  disable_delete = true
}

resource "vault_aws_secret_backend_static_role" "billing" {
  count           = length(vault_mount.aws_static)
  depends_on      = [vault_generic_endpoint.aws_static]
  backend         = vault_mount.aws_static[0].path
  name            = "billing"
  username        = "billing"
  rotation_period = 100 * local.ttl
}

data "vault_aws_static_access_credentials" "billing" {
  count   = length(vault_mount.aws_static)
  backend = vault_mount.aws_static[0].path
  name    = vault_aws_secret_backend_static_role.billing[0].name
}

resource "vault_auth_backend" "aws" {
  type = "aws"
}

resource "vault_aws_auth_backend_client" "aws" {
  backend                    = vault_auth_backend.aws.path
  access_key                 = local.aws.access_key
  secret_key                 = local.aws.secret_key
  iam_endpoint               = local.aws_unused
  sts_endpoint               = local.aws_unused
  sts_region                 = "eu-west-1"
  iam_server_id_header_value = local.text
}

resource "vault_aws_auth_backend_config_identity" "aws" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = var.updated ? "full_arn" : "unique_id"
  iam_metadata = ["account_id", "canonical_arn"]
}

resource "vault_aws_auth_backend_sts_role" "aws" {
  backend     = vault_auth_backend.aws.path
  account_id  = "123456789012"
  sts_role    = "${local.aws_iam}:role/${local.text}"
  external_id = local.text
}

resource "vault_aws_auth_backend_role" "web" {
  backend                  = vault_aws_auth_backend_client.aws.backend
  role                     = "web"
  bound_iam_principal_arns = ["${local.aws_iam}:role/${local.text}", "${local.aws_iam}:user/*"]
  resolve_aws_unique_ids   = false
  token_policies           = local.policies
  token_ttl                = local.ttl
}
