"""Records the requests that hvac sends to one server, and the responses."""

import inspect
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import CodeType
from typing import Any
from urllib.parse import urlsplit

import hvac
import requests


@dataclass
class Exchange:
    call: str
    method: str
    path: str
    status: int
    body: Any
    # The request is meant to fail.
    invalid: bool


class Server:
    """A server and its stand-ins. TestHvac provides the settings."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        # By the line of the scenario, which pairs the exchanges of two servers.
        self.exchanges: dict[tuple[str, int], list[Exchange]] = {}
        self.called: set[CodeType] = set()
        self._extra: dict[str, Any] = {}
        self._invalid = False
        self.root = self.client(settings["token"])

    def __getitem__(self, name: str) -> Any:
        return self.settings[name]

    def client(self, token: str = "") -> Any:
        session = requests.Session()
        session.trust_env, session.verify = False, self["ca_file"]
        send = session.request

        def request(**arguments: Any) -> Any:
            if self._extra:
                arguments["json"] |= self._extra
            response = send(**arguments)
            self._record(response)
            return response

        session.request = request
        return hvac.Client(self["address"], token, verify=self["ca_file"], session=session, ignore_exceptions=True, timeout=120)

    def _record(self, response: Any) -> None:
        frames = [f.frame for f in inspect.stack(0)]
        self.called.update(f.f_code for f in frames)
        at = next(i for i, f in enumerate(frames) if f.f_globals["__name__"].startswith("scenarios_"))
        call = [f.f_code.co_qualname for f in frames[:at] if f.f_globals["__name__"].startswith(("hvac.api", "hvac.v1"))][-1]
        url = urlsplit(response.request.url)
        method = "LIST" if "list=true" in url.query.lower() else response.request.method
        try:
            body = response.json()
        except ValueError:
            body = "not JSON" if response.content else None
        self.last = Exchange(call, method, url.path.removeprefix("/v1/"), response.status_code, body, self._invalid)
        self.exchanges.setdefault((frames[at].f_globals["__name__"], frames[at].f_lineno), []).append(self.last)

    @contextmanager
    def stand_in(self, loopback: bool = True) -> Iterator[None]:
        """Surrounds the request that points a mount at a stand-in.

        A failure ends the scenario, because the mount would otherwise use its default address.
        """
        self._extra = self["loopback"] if loopback else {}
        try:
            yield
        finally:
            self._extra = {}
        if self.last.status >= 300:
            raise RuntimeError(f"the stand-in is not configured: {self.last}")

    @contextmanager
    def invalid(self) -> Iterator[None]:
        """Surrounds requests that Vault may reject. It must accept all others."""
        self._invalid = True
        try:
            yield
        finally:
            self._invalid = False

    def wait(self, path: str, done: Callable[[Any], bool] = lambda _: True) -> None:
        """Reads a path until it succeeds, without a record."""
        with requests.Session() as session:
            session.trust_env = False
            for _ in range(600):
                response = session.get(f"{self['address']}/v1/{path}", headers={"X-Vault-Token": self["token"]}, verify=self["ca_file"])
                if response.ok and done(response.json()):
                    return
                time.sleep(0.1)
        raise TimeoutError(f"{path}: {response.text}")
