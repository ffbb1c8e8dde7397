"""Calls hvac's methods on Vault and on Conclave, and prints the rows of compared.tsv.

Reads the settings of both servers from standard input. Scenarios pass optional arguments only where a request needs them.
"""

import inspect
import json
import re
import sys
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from typing import Any
from unittest.mock import MagicMock

import hvac

import scenarios_auth
import scenarios_secrets
import scenarios_sys
from recorder import Exchange, Server

# hvac's classes for plugins that Conclave does not have.
ABSENT = {"ActiveDirectory", "Azure", "Consul", "Gcp", "Github", "LegacyMfa", "Okta", "RabbitMQ", "Radius", "Transform"}
# A key of a map that the server generates: an ID, a serial number or an accessor.
GENERATED = re.compile(r"[0-9a-f]{8}|(:[0-9a-f]{2}){4}")
TYPES = {dict: "an object", list: "a list", str: "a string", bool: "a boolean", int: "a number", float: "a number", type(None): "null"}


def run(server: Server) -> None:
    try:
        for scenario in scenarios_auth.ALL + scenarios_secrets.ALL + scenarios_sys.ALL:
            scenario(server)
    except Exception as error:
        error.add_note(f"The last exchange with {server['name']}: {server.last}")
        raise


def shape(value: Any, at: str = "") -> Iterator[tuple[str, str]]:
    """Yields the path and type of each field. A star stands for the items of a list or map."""
    yield at, TYPES[type(value)]
    if isinstance(value, list):
        for item in value:
            yield from shape(item, f"{at}.*")
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from shape(item, f"{at}.{'*' if GENERATED.search(key) or key.endswith('/') else key}")


def differences(vault: Exchange, ours: Exchange) -> Iterator[str]:
    """Yields what a client of Vault would miss. Additional fields, warnings and values for Vault's nulls are no differences."""
    if vault.status != ours.status:
        yield f"status {ours.status} instead of {vault.status}"
        return
    theirs, found = set(shape(vault.body)), set(shape(ours.body))
    fields = {at for at, _ in found}
    for at, kind in theirs - found:
        parent, _, name = at.rpartition(".")
        repeated = (".data" + at, kind) in theirs - found
        if at.startswith(".warnings") or repeated:
            continue
        field = at.removeprefix(".data.").removeprefix(".") or "body"
        if at not in fields:
            if name != "*" and (parent, "an object") in found:
                yield f"no `{field}`"
        elif kind != "null":
            yield f"`{field}` is not {kind}"


def uncalled(server: Server) -> Iterator[tuple[str, str, str]]:
    """Yields the requests of the methods that no scenario called. They go to a mock."""
    client, kv = server.root, server.root.secrets.kv
    classes = [*client.auth.implemented_classes, *client.secrets.implemented_classes, type(client.sys), type(kv.v1), type(kv.v2)]
    for cls in [hvac.Client, *classes]:
        for name, method in inspect.getmembers(cls, inspect.isfunction):
            if cls.__name__ in ABSENT or name.startswith(("_", "validate_", "get_private_")):
                continue
            if inspect.unwrap(method).__code__ in server.called:
                continue
            session = MagicMock()
            mocked = hvac.Client("mock:", "token", session=session)
            parameters = list(inspect.signature(method).parameters.values())[1:]
            required = ["x" for p in parameters if p.default is p.empty and p.kind is p.POSITIONAL_OR_KEYWORD]
            method(mocked if cls is hvac.Client else cls(mocked.adapter), *required)
            for request in session.request.call_args_list:
                yield request.kwargs["url"].partition("/v1/")[2], request.kwargs["method"].upper(), method.__qualname__


def main() -> int:
    warnings.simplefilter("ignore")
    vault, ours = (Server(settings) for settings in json.load(sys.stdin))
    with ThreadPoolExecutor() as pool:
        list(pool.map(run, (vault, ours)))
    complete = True
    rows: dict[tuple[str, ...], set[str]] = {(*request, "not called"): set() for request in uncalled(ours)}
    for line, exchanges in vault.exchanges.items():
        if len(exchanges) != len(ours.exchanges.get(line, [])):
            print(f"{line}: the servers got different requests", file=sys.stderr)
            complete = False
            continue
        for a, b in zip(exchanges, ours.exchanges[line], strict=True):
            if a.status >= 300 and not a.invalid:
                print(f"{line}: Vault rejects {a}", file=sys.stderr)
                complete = False
            path = "/".join(x if x == y else "ID" for x, y in zip(a.path.split("/"), b.path.split("/"), strict=True))
            found = rows.setdefault((path, a.method, a.call, str(a.status)), set())
            # Only Vault Enterprise has namespaces.
            if not path.startswith("sys/namespaces"):
                found.update(differences(a, b))
    print(f"path\tmethod\tmethod of hvac {version('hvac')}\tstatus of Vault\tdifferences")
    for row, found in sorted(rows.items()):
        print(*row, "; ".join(sorted(found)) or "-", sep="\t")
    return 0 if complete else 1


if __name__ == "__main__":
    sys.exit(main())
