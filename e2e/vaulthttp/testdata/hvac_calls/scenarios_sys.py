"""The system backend. The last scenarios interrupt the server."""

from recorder import Server

POLICY = {"path": {"secret/*": {"capabilities": ["read"]}}}


def status(s: Server) -> None:
    y = s.root.sys
    y.read_health_status()
    y.read_health_status(method="GET")
    y.read_init_status()
    y.is_initialized()
    y.read_seal_status()
    y.is_sealed()
    y.read_leader_status()
    y.rotate_encryption_key()
    y.get_encryption_key_status()
    with s.invalid():
        y.initialize()


def mounts(s: Server) -> None:
    y = s.root.sys
    y.enable_secrets_engine("kv", path="old")
    y.list_mounted_secrets_engines()
    y.retrieve_mount_option("secret", "version")
    y.tune_mount_configuration("old")
    y.read_mount_configuration("old")
    y.move_backend("old", "new")
    s.wait("sys/mounts/new")
    y.disable_secrets_engine("new")
    y.enable_auth_method("userpass", path="other")
    y.tune_auth_method("other")
    y.read_auth_method_tuning("other")
    with s.invalid():
        y.enable_auth_method("userpass", path="other")
        y.enable_secrets_engine("kv", path="secret")
        y.read_mount_configuration("missing")
    y.disable_auth_method("other")


def policies(s: Server) -> None:
    y = s.root.sys
    y.create_or_update_policy("p", POLICY)
    y.read_policy("p")
    s.root.get_policy("p")
    y.list_policies()
    y.delete_policy("p")
    y.create_or_update_acl_policy("p", POLICY)
    y.read_acl_policy("p")
    y.list_acl_policies()
    y.delete_acl_policy("p")
    with s.invalid():
        y.read_policy("p")
        y.read_acl_policy("p")
        y.create_or_update_acl_policy("p", "invalid")


def quotas(s: Server) -> None:
    y = s.root.sys
    y.create_or_update_quota("q", 1000)
    y.read_quota("q")
    y.list_quotas()
    y.delete_quota("q")


def namespaces(s: Server) -> None:
    with s.invalid():
        s.root.sys.create_namespace("team")
        s.root.sys.list_namespaces()
        s.root.sys.delete_namespace("team")


def wrapping(s: Server) -> None:
    token = s.root.sys.wrap({"k": "v"})["wrap_info"]["token"]
    s.root.sys.unwrap(token)
    with s.invalid():
        s.root.sys.unwrap(token)


def audit(s: Server) -> None:
    y = s.root.sys
    y.enable_audit_device("file", options={"file_path": s["audit_file"]})
    y.list_enabled_audit_devices()
    y.calculate_hash("file", "text")
    y.disable_audit_device("file")
    with s.invalid():
        y.calculate_hash("file", "text")


def rekey(s: Server) -> None:
    y = s.root.sys
    y.read_rekey_progress()
    nonce = y.start_rekey(require_verification=True)["nonce"]
    new = y.rekey_multi(s["shares"], nonce)
    s.settings["shares"] = new["keys"][:3]
    y.rekey_verify_multi(s["shares"], new["verification_nonce"])
    nonce = y.start_rekey(require_verification=True)["nonce"]
    y.rekey(s["shares"][0], nonce)
    y.read_rekey_progress()
    new = y.rekey_multi(s["shares"][1:], nonce)
    y.rekey_verify(new["keys"][0], new["verification_nonce"])
    y.cancel_rekey_verify()
    nonce = y.read_rekey_verify_progress()["nonce"]
    y.rekey_verify_multi(new["keys"][:3], nonce)
    s.settings["shares"] = new["keys"][:3]
    y.cancel_rekey()
    assert nonce != new["verification_nonce"]


def generate_root(s: Server) -> None:
    y = s.root.sys
    y.start_root_token_generation("a" * 28)
    y.cancel_root_generation()
    nonce = y.start_root_token_generation()["nonce"]
    y.read_root_generation_progress()
    for share in s["shares"]:
        y.generate_root(share, nonce)


def seal(s: Server) -> None:
    y = s.root.sys
    y.seal()
    y.submit_unseal_key(s["shares"][0])
    y.submit_unseal_key(reset=True)
    y.submit_unseal_keys(s["shares"])
    s.wait("sys/mounts")


def raft(s: Server) -> None:
    y = s.root.sys
    y.read_raft_config()
    y.remove_raft_node("missing")
    snapshot = y.take_raft_snapshot().content
    y.restore_raft_snapshot(snapshot)
    s.wait("sys/mounts")
    y.force_restore_raft_snapshot(snapshot)
    s.wait("sys/mounts")
    y.step_down()


ALL = [status, mounts, policies, quotas, namespaces, wrapping, audit, rekey, generate_root, seal, raft]
