resource "vault_sys_config_cors" "this" {
  allowed_origins = ["https://${local.text}.example.com"]
  allowed_headers = ["X-Trace"]
}

data "vault_sys_config_cors" "this" {
  depends_on = [vault_sys_config_cors.this]
}

data "vault_raft_autopilot_state" "this" {
  count = var.conclave ? 1 : 0
}
