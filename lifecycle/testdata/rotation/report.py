#!/usr/bin/env python3
"""Writes report.tsv: 1,000 secrets of all classes with what the report of rotation has to say of each.

The rules are written down here anew, from docs/secrets/rotation.md, so that the product does not judge itself. Times are in days: how long ago a value
was written, and in how many days it expires. Policies, the most specific first:

  single    path secret/r/0007            max_age 1
  certs     class tls-cert                renew_before 30
  prod      environment prod, class password   max_age 30, rotator generate
  keys      class api-key                 max_age 90, alerts 20
  dev       environment dev               max_age 365
"""
import random

random.seed(20261224)
classes = ["", "password", "api-key", "token", "tls-cert", "ssh-key", "db-credential", "encryption-key", "oauth-client"]
policies = {  # max_age, renew_before, alerts, rotator
    "single": (1, 0, [30, 7, 1], ""),
    "certs": (0, 30, [30, 7, 1], ""),
    "prod": (30, 0, [30, 7, 1], "generate"),
    "keys": (90, 0, [20], ""),
    "dev": (365, 0, [30, 7, 1], ""),
}


def policy(n, kind, environment):
    if n == 7:
        return "single"
    if environment == "prod" and kind == "password":
        return "prod"  # two labels
    # One label each: the first by name counts.
    fits = [name for name, is_it in (("certs", kind == "tls-cert"), ("dev", environment == "dev"), ("keys", kind == "api-key")) if is_it]
    return min(fits, default="")


def near(span, at, alerts):
    """Whether the first warning is due. Those that are not shorter than the span are not given; if none is left, its last quarter counts."""
    return any(at <= a for a in [a for a in alerts if a < span] or [span / 4])


print("# secret, class, owner, environment, written, expires, policy, exempt, notes; made by report.py")
for n in range(1000):
    kind = classes[n % len(classes)]
    owner = random.choice(["", "team-a", "team-b"])
    environment = random.choice(["", "dev", "prod"])
    written = random.choice([0.5, 3, 15, 27, 31, 65, 75, 89, 91, 200, 340, 364, 366, 500])
    expires = random.choice([-5, 0.5, 5, 20, 29, 31, 100]) if kind == "tls-cert" or kind not in ("", "ssh-key") and n % 5 == 0 else ""
    exempt = n % 11 == 0
    name = policy(n, kind, environment)
    max_age, renew, alerts, rotator = policies.get(name, (0, 0, [30, 7, 1], ""))
    life = 730 if kind == "tls-cert" else float("inf")  # only a certificate says when it became valid
    dues = [max_age - written] if max_age else []
    if renew and expires != "" and expires + written > 0:
        dues.append(expires - min(renew, life / 2))
    due = min(dues, default=None)
    notes = []
    if expires != "" and expires <= 0:
        notes.append("expired")
    late = due is not None and due <= (-1 / 24 if rotator else 0)
    if late and not exempt:
        notes.append("overdue")
    if expires != "" and expires > 0 and near(life, expires, alerts):
        notes.append("expiring")
    if due is not None and not rotator and not late and not exempt and near(written + due, due, alerts):
        notes.append("due")
    if exempt:
        notes.append("exempt")
    if not owner:
        notes.append("no-owner")
    if not name:
        notes.append("no-policy")
    print("\t".join([f"r/{n:04d}", kind, owner, environment, str(written), str(expires), name, "yes" if exempt else "", " ".join(notes)]))
