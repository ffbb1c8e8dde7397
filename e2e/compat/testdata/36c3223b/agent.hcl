# The settings of this release's agent. The scripts add `directory`.
allow_disk       = true
shared_directory = false
on_denial        = "keep"
program_rereads  = true
trust_interval   = "5s"
mode             = "0600"

cluster { context = "server" }

fields "db" { path = "secret/shop/db" }

file "password" {
  path  = "secret/data/shop/db"
  field = "password"
  mode  = "0640"
}

file "whole.json" { path = "secret/shop/db" }

template "app.conf" { source = "agent.tpl" }

template "inline.conf" {
  left_delimiter       = "<<"
  right_delimiter      = ">>"
  error_on_missing_key = false
  contents             = "<< with secret \"secret/shop/db\" >><< .Data.data.user >> << .Data.data.none >> $${HOME}<< end >>"

  on_change {
    command = ["touch", "reloaded"]
    timeout = "1m"
    jitter  = "1ms"
  }
}

certificate "issued/tls" {
  path       = "pki/issue/server"
  parameters = { common_name = "agent.example.internal", ttl = "1h" }
}

certificate "issued/ssh" {
  path            = "ssh/sign/deploy"
  public_key_file = "id_kept.pub"
}

trust "ca.crt" { paths = ["pki/ca_chain"] }

trust "user_ca.pub" {
  paths = ["ssh/public_keys"]

  on_change {
    signal   = "HUP"
    pid_file = "sshd.pid"
  }
}
