"""Auth methods and tokens."""

from typing import Any
from urllib.parse import parse_qsl, urlsplit

import requests

from recorder import Server


def approle(s: Server) -> None:
    s.root.sys.enable_auth_method("approle")
    a = s.root.auth.approle
    a.create_or_update_approle("r")
    a.read_role("r")
    a.list_roles()
    a.update_role_id("r", "the-role-id")
    a.read_role_id("r")
    secret = a.generate_secret_id("r")["data"]
    a.create_custom_secret_id("r", s["password"])
    a.read_secret_id("r", secret["secret_id"])
    a.read_secret_id_accessor("r", secret["secret_id_accessor"])
    a.list_secret_id_accessors("r")
    s.client().auth.approle.login("the-role-id", secret["secret_id"])
    a.destroy_secret_id("r", s["password"])
    a.destroy_secret_id_accessor("r", secret["secret_id_accessor"])
    with s.invalid():
        s.client().auth.approle.login("the-role-id", secret["secret_id"], use_token=False)
        a.read_secret_id("r", secret["secret_id"])
        a.read_role("missing")
    a.delete_role("r")


def userpass(s: Server) -> None:
    s.root.sys.enable_auth_method("userpass")
    u = s.root.auth.userpass
    u.create_or_update_user("alice", s["password"] + "old")
    u.update_password_on_user("alice", s["password"])
    u.read_user("alice")
    u.list_user()
    s.client().auth.userpass.login("alice", s["password"])
    u.delete_user("alice")
    with s.invalid():
        s.client().auth.userpass.login("alice", s["password"], use_token=False)
        u.read_user("alice")


def tokens(s: Server) -> None:
    t = s.root.auth.token

    def new() -> Any:
        return t.create(policies=["default"], ttl="1h")["auth"]

    t.create()
    t.create_orphan()
    token = new()
    holder = s.client(token["client_token"])
    t.lookup(token["client_token"])
    t.lookup_accessor(token["accessor"])
    t.renew(token["client_token"])
    t.renew_accessor(token["accessor"])
    t.list_accessors()
    s.root.lookup_token(token["client_token"])
    s.root.renew_token(token["client_token"])
    s.root.sys.get_capabilities(["cubbyhole/a"], token=token["client_token"])
    s.root.sys.get_capabilities(["cubbyhole/a"], accessor=token["accessor"])
    holder.sys.get_capabilities(["cubbyhole/a"])
    holder.is_authenticated()
    holder.auth.token.lookup_self()
    holder.auth.token.renew_self()
    holder.auth.token.revoke_self()
    t.revoke(new()["client_token"])
    t.revoke_accessor(new()["accessor"])
    t.revoke_and_orphan_children(new()["client_token"])
    s.root.revoke_token(new()["client_token"])
    s.client(new()["client_token"]).logout(revoke_token=True)
    s.client().auth_cubbyhole(t.create(policies=["default"], wrap_ttl="5m")["wrap_info"]["token"])
    t.create_or_update_role("r")
    t.read_role("r")
    t.list_roles()
    t.create(role_name="r", policies=["default"])
    t.delete_role("r")
    t.tidy()
    with s.invalid():
        holder.auth.token.lookup_self()
        t.lookup(token["client_token"])
        t.lookup_accessor(token["accessor"])
        t.read_role("r")


def cert(s: Server) -> None:
    s.root.sys.enable_auth_method("cert")
    c = s.root.auth.cert
    c.configure_tls_certificate()
    c.create_ca_certificate_role("r", s["client_ca"])
    role = c.read_ca_certificate_role("r")["data"]
    c.list_certificate_roles()
    s.client().auth.cert.login(cert_pem=s["client_file"], key_pem=s["client_file"])
    c.delete_certificate_role("r")
    with s.invalid():
        s.client().auth.cert.login(cert_pem=s["client_file"], key_pem=s["client_file"], use_token=False)
    assert role["display_name"] == "r"


def jwt(s: Server) -> None:
    s.root.sys.enable_auth_method("jwt")
    j, callback = s.root.auth.jwt, s["idp"]["oidc_discovery_url"] + "/callback"
    with s.stand_in():
        j.configure(s["idp"]["oidc_discovery_url"], jwt_supported_algs=["ES256"])
    j.read_config()
    j.create_role("r", "sub", [callback], bound_audiences=["app"])
    j.read_role("r")
    j.list_roles()
    s.client().auth.jwt.jwt_login("r", s["jwt"])
    with s.invalid():
        s.client().auth.jwt.jwt_login("r", "wrong", use_token=False)
    j.delete_role("r")

    with s.stand_in():
        j.configure(**s["idp"], jwt_supported_algs=["ES256"])
    s.root.auth.oidc.create_role("people", "sub", [callback], path="jwt")
    person = s.client().auth.jwt
    url = person.oidc_authorization_url_request("people", callback)["data"]["auth_url"]
    back = requests.get(url, allow_redirects=False).headers["Location"]
    query = dict(parse_qsl(urlsplit(url).query) + parse_qsl(urlsplit(back).query))
    person.oidc_callback(query["state"], query["nonce"], query["code"])


def kubernetes(s: Server) -> None:
    s.root.sys.enable_auth_method("kubernetes")
    k = s.root.auth.kubernetes
    with s.stand_in():
        k.configure(s["kubernetes"], s["kubernetes_ca"], s["jwt"])
    k.read_config()
    k.create_role("r", ["app"], ["default"])
    k.read_role("r")
    k.list_roles()
    s.client().auth.kubernetes.login("r", s["jwt"])
    k.delete_role("r")


def ldap(s: Server) -> None:
    s.root.sys.enable_auth_method("ldap")
    d = s.root.auth.ldap
    with s.stand_in(loopback=False):
        d.configure(**s["ldap_auth"])
    d.read_configuration()
    d.create_or_update_group("g")
    d.read_group("g")
    d.list_groups()
    d.create_or_update_user("alice")
    d.read_user("alice")
    d.list_users()
    s.client().auth.ldap.login("alice", s["password"])
    with s.invalid():
        s.client().auth.ldap.login("alice", "wrong", use_token=False)
    d.delete_user("alice")
    d.delete_group("g")


def aws(s: Server) -> None:
    s.root.sys.enable_auth_method("aws")
    a, (key, secret), url = s.root.auth.aws, s["aws_login"], s["aws"]
    with s.stand_in():
        a.configure(None, key, secret, url, url, url, iam_server_id_header_value="test", sts_region="us-east-1")
    a.read_config()
    a.configure_identity_integration()
    a.read_identity_integration()
    a.create_role("r", bound_iam_principal_arn="arn:aws:iam::123456789012:user/login")
    a.read_role("r")
    a.list_roles()
    s.client().auth.aws.iam_login(key, secret, header_value="test", role="r", use_token=False)
    with s.invalid():
        s.client().auth.aws.ec2_login("invalid", use_token=False)
    a.delete_role("r")
    a.create_sts_role("210987654321", "arn:aws:iam::210987654321:role/r")
    a.read_sts_role("210987654321")
    a.list_sts_roles()
    a.delete_sts_role("210987654321")
    a.delete_config()


ALL = [approle, userpass, tokens, cert, jwt, kubernetes, ldap, aws]
