"""Secrets engines and identity."""

import time

from recorder import Server

TEXT = "dGV4dA=="


def kv1(s: Server) -> None:
    s.root.sys.enable_secrets_engine("kv")
    kv = s.root.secrets.kv.v1
    kv.create_or_update_secret("a/b", {"k": "v"}, method="POST", mount_point="kv")
    kv.create_or_update_secret("a/b", {"k": "w"}, mount_point="kv")
    kv.read_secret("a/b", mount_point="kv")
    kv.list_secrets("a", mount_point="kv")
    kv.delete_secret("a/b", mount_point="kv")
    with s.invalid():
        kv.read_secret("a/b", mount_point="kv")
        kv.list_secrets("a", mount_point="kv")


def kv2(s: Server) -> None:
    kv = s.root.secrets.kv.v2
    kv.configure()
    kv.read_configuration()
    kv.create_or_update_secret("a/b", {"k": "v"})
    kv.patch("a/b", {"l": "w"})
    kv.read_secret("a/b")
    kv.read_secret_version("a/b")
    kv.list_secrets("a")
    kv.update_metadata("a/b")
    kv.read_secret_metadata("a/b")
    kv.delete_latest_version_of_secret("a/b")
    with s.invalid():
        kv.read_secret_version("a/b")
        conflict = kv.create_or_update_secret("a/b", {"k": "v"}, cas=0)
    kv.delete_secret_versions("a/b", [1])
    kv.undelete_secret_versions("a/b", [1])
    kv.destroy_secret_versions("a/b", [1])
    kv.delete_metadata_and_all_versions("a/b")
    with s.invalid():
        kv.read_secret_metadata("a/b")
    assert conflict.json()["errors"][-1].endswith("did not match the current version")


def cubbyhole(s: Server) -> None:
    s.root.write("cubbyhole/a/b", k="v")
    s.root.write_data("cubbyhole/a/b", data={"k": "v"})
    s.root.read("cubbyhole/a/b")
    s.root.list("cubbyhole/a")
    s.root.delete("cubbyhole/a/b")


def transit(s: Server) -> None:
    s.root.sys.enable_secrets_engine("transit")
    t = s.root.secrets.transit
    t.create_key("k")
    t.read_key("k")
    t.list_keys()
    ciphertext = t.encrypt_data("k", TEXT)["data"]["ciphertext"]
    t.decrypt_data("k", ciphertext)
    t.rotate_key("k")
    t.rewrap_data("k", ciphertext)
    t.generate_data_key("k", "plaintext")
    t.generate_random_bytes()
    t.hash_data(TEXT)
    t.verify_signed_data("k", TEXT, hmac=t.generate_hmac("k", TEXT)["data"]["hmac"])
    t.create_key("signer", key_type="ed25519")
    t.verify_signed_data("signer", TEXT, signature=t.sign_data("signer", TEXT)["data"]["signature"])
    t.update_key_configuration("k")
    with s.invalid():
        t.export_key("k", "encryption-key")
        t.backup_key("k")
        t.delete_key("k")
        t.trim_key("k", 2)
        t.decrypt_data("k", "vault:v1:" + TEXT)
        t.read_key("missing")
    t.rotate_key("k")
    t.update_key_configuration("k", 2, 3, deletion_allowed=True, exportable=True, allow_plaintext_backup=True)
    t.export_key("k", "encryption-key")
    t.trim_key("k", 2)
    backup = t.backup_key("k")["data"]["backup"]
    with s.invalid():
        t.restore_key(backup)
    t.restore_key(backup, "copy")
    t.delete_key("k")


def pki(s: Server) -> None:
    s.root.sys.enable_secrets_engine("pki", config={"max_lease_ttl": "87600h"})
    p = s.root.secrets.pki
    root = p.generate_root("exported", "root", {"ttl": "87000h"})["data"]
    p.read_ca_certificate()
    p.read_ca_certificate_chain()
    p.set_urls({"issuing_certificates": s["address"] + "/v1/pki/ca"})
    p.read_urls()
    p.set_crl_configuration()
    p.read_crl_configuration()
    p.create_or_update_role("r")
    p.read_role("r")
    p.list_roles()
    serial = p.generate_certificate("r", "localhost")["data"]["serial_number"]
    p.read_certificate(serial)
    p.read_certificate("ca")
    p.read_certificate("ca_chain")
    p.read_certificate("crl")
    p.list_certificates()
    p.revoke_certificate(serial)
    p.rotate_crl()
    p.read_crl()
    csr = p.generate_intermediate("internal", "localhost")["data"]["csr"]
    p.sign_certificate("r", csr, "localhost")
    p.sign_verbatim(csr)
    p.sign_self_issued(root["certificate"])
    signed = p.sign_intermediate(csr, "intermediate")["data"]["certificate"]
    issuer = p.set_signed_intermediate(signed)["data"]["imported_issuers"][0]
    p.list_issuers()
    p.read_issuer(issuer)
    p.update_issuer(issuer)
    p.revoke_issuer(issuer)
    p.delete_issuer(issuer)
    p.tidy()
    with s.invalid():
        p.read_issuer(issuer)
        p.delete_issuer(issuer)
        p.generate_certificate("r", "other.example.test")
        p.generate_certificate("missing", "localhost")
        p.read_role("missing")
    tidy(s)
    p.delete_role("r")
    p.delete_root()
    p.submit_ca_information(root["private_key"] + "\n" + root["certificate"])


def tidy(s: Server) -> None:
    """A short safety_buffer removes an expired certificate and its revocation."""
    p = s.root.secrets.pki
    short = p.generate_certificate("r", "localhost", {"ttl": "15s"})["data"]
    p.revoke_certificate(short["serial_number"])
    time.sleep(max(0, short["expiration"] + 3 - time.time()))
    p.tidy({"tidy_revoked_certs": True, "safety_buffer": "1s"})
    s.wait("pki/certs/revoked?list=true", lambda response: short["serial_number"] not in response["data"]["keys"])
    s.wait("pki/tidy-status", lambda response: response["data"]["state"] == "Finished")
    with s.invalid():
        p.read_certificate(short["serial_number"])


def ssh(s: Server) -> None:
    s.root.sys.enable_secrets_engine("ssh")
    h = s.root.secrets.ssh
    h.submit_ca_information()
    h.read_public_key()
    h.create_role("ca", key_type="ca", allow_user_certificates=True, default_user="app", allowed_users="app")
    h.read_role("ca")
    h.sign_ssh_key("ca", s["ssh_key"], valid_principals="app")
    h.create_role("otp", key_type="otp", default_user="app", cidr_list="127.0.0.0/8")
    h.read_role("otp")
    h.list_roles()
    h.list_roles_by_ip("127.0.0.1")
    h.verify_ssh_otp(h.generate_ssh_credentials("otp", ip="127.0.0.1")["data"]["key"])
    h.configure_zeroaddress_roles("otp")
    h.list_zeroaddress_roles()
    h.delete_zeroaddress_role()
    h.delete_role("otp")
    h.delete_ca_information()
    with s.invalid():
        h.read_role("otp")
        h.read_public_key()
        h.verify_ssh_otp("wrong")


def database(s: Server) -> None:
    s.root.sys.enable_secrets_engine("database")
    d = s.root.secrets.database
    with s.stand_in(loopback=False):
        d.configure("db", "postgresql-database-plugin", allowed_roles="*", **s["postgresql"])
    d.read_connection("db")
    d.list_connections()
    d.reset_connection("db")
    d.create_role("r", "db", ["""CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""])
    d.read_role("r")
    d.list_roles()
    lease = d.generate_credentials("r")["lease_id"]
    s.root.sys.read_lease(lease)
    s.root.sys.list_leases("database/creds/r")
    s.root.sys.renew_lease(lease)
    s.root.sys.revoke_lease(lease)
    s.root.sys.revoke_prefix("database/creds/r")
    s.root.sys.revoke_force("database/creds/r")
    d.create_static_role("static", "db", "app", ["""ALTER ROLE "{{name}}" PASSWORD '{{password}}'"""])
    d.read_static_role("static")
    d.list_static_roles()
    d.get_static_credentials("static")
    d.rotate_static_role_credentials("static")
    d.rotate_root_credentials("db")
    d.delete_static_role("static")
    d.delete_role("r")
    d.delete_connection("db")
    with s.invalid():
        s.root.sys.read_lease(lease)
        d.generate_credentials("r")
        d.read_connection("db")


def aws(s: Server) -> None:
    s.root.sys.enable_secrets_engine("aws")
    a = s.root.secrets.aws
    with s.stand_in():
        a.configure_root_iam_credentials(*s["aws_engine"], iam_endpoint=s["aws"], sts_endpoint=s["aws"])
    a.configure_lease("1h", "2h")
    a.read_lease_config()
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    a.create_or_update_role("r", "iam_user", policy)
    a.read_role("r")
    a.list_roles()
    a.generate_credentials("r")
    a.rotate_root_iam_credentials()
    a.delete_role("r")


def ldap(s: Server) -> None:
    s.root.sys.enable_secrets_engine("ldap")
    d = s.root.secrets.ldap
    with s.stand_in(loopback=False):
        d.configure(**s["ldap_engine"])
    d.read_config()
    d.create_or_update_static_role("r", "app", rotation_period="1h")
    d.read_static_role("r")
    d.list_static_roles()
    d.generate_static_credentials("r")
    d.rotate_static_credentials("r")
    d.delete_static_role("r")
    d.rotate_root()


def entities(s: Server) -> None:
    accessor = s.root.sys.list_auth_methods()["data"]["userpass/"]["accessor"]
    i = s.root.secrets.identity
    entity = i.create_or_update_entity("e")["data"]["id"]
    i.create_or_update_entity("e")
    i.create_or_update_entity("e", entity)
    i.update_entity(entity)
    other = i.create_or_update_entity_by_name("other")["data"]["id"]
    i.create_or_update_entity_by_name("other")
    alias = i.create_or_update_entity_alias("a", entity, accessor)["data"]["id"]
    i.create_or_update_entity_alias("a", entity, accessor)
    i.update_entity_alias(alias, "b", entity, accessor)
    i.update_entity_alias(alias, "c", None, accessor)
    i.read_entity_alias(alias)
    i.read_entity(entity)
    i.read_entity_by_name("e")
    i.lookup_entity("e")
    i.lookup_entity("missing")
    i.list_entities()
    i.list_entities_by_name()
    i.list_entity_aliases()
    i.merge_entities([other], entity)
    i.delete_entity_alias(alias)
    i.delete_entity(entity)
    i.create_or_update_entity_by_name("third")
    i.delete_entity_by_name("third")
    with s.invalid():
        i.read_entity(entity)
        i.read_entity_alias(alias)
        i.update_entity(entity)
        i.create_or_update_entity_alias("a", entity, accessor)
    i.read_entity(i.create_or_update_entity_alias("alone", None, accessor)["data"]["canonical_id"])


def groups(s: Server) -> None:
    accessor = s.root.sys.list_auth_methods()["data"]["userpass/"]["accessor"]
    i = s.root.secrets.identity
    group = i.create_or_update_group("g")["data"]["id"]
    i.create_or_update_group("g")
    i.update_group(group, "g")
    i.read_group(group)
    external = i.create_or_update_group_by_name("external", "external")["data"]["id"]
    i.create_or_update_group_by_name("external", "external")
    alias = i.create_or_update_group_alias("a", mount_accessor=accessor, canonical_id=external)["data"]["id"]
    i.update_group_alias(alias, "b", accessor, external)
    i.read_group_alias(alias)
    i.read_group_by_name("external")
    i.lookup_group("g")
    i.list_groups()
    i.list_groups_by_name()
    i.list_group_aliases()
    i.update_group_alias(alias, "c", accessor)
    i.delete_group_alias(alias)
    i.delete_group(group)
    i.delete_group_by_name("external")
    with s.invalid():
        i.read_group(group)
        i.update_group(group, "g")
        i.read_group_alias(alias)
    i.read_group(i.create_or_update_group_alias("alone", mount_accessor=accessor)["data"]["canonical_id"])


def identity_tokens(s: Server) -> None:
    s.root.sys.create_or_update_policy("tokens", 'path "identity/oidc/token/*" { capabilities = ["read"] }')
    s.root.write_data("auth/userpass/users/bob", data={"password": s["password"], "policies": "tokens"})
    bob = s.client()
    bob.login("/v1/auth/userpass/login/bob", json={"password": s["password"]})
    i = s.root.secrets.identity
    i.configure_tokens_backend()
    i.read_tokens_backend_configuration()
    i.create_named_key("k")
    i.create_named_key("k", allowed_client_ids=["*"])
    i.read_named_key("k")
    i.list_named_keys()
    i.create_or_update_role("r", "k")
    i.read_role("r")
    i.list_roles()
    bob.secrets.identity.generate_signed_id_token("r")
    i.read_well_known_configurations()
    i.configure_tokens_backend(s["address"])
    i.introspect_signed_id_token(bob.secrets.identity.generate_signed_id_token("r")["data"]["token"])
    i.read_active_public_keys()
    i.rotate_named_key("k", "24h")
    i.delete_role("r")
    i.delete_named_key("k")


ALL = [kv1, kv2, cubbyhole, transit, pki, ssh, database, aws, ldap, entities, groups, identity_tokens]
