"""Reads, writes and watches a KV secret over Conclave's gRPC API. See docs/deliver/grpc-clients.md."""

import json
import os
import random
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

import grpc

from conclave.v1 import auth_pb2, auth_pb2_grpc, kv_pb2, kv_pb2_grpc

T = TypeVar("T")
Metadata = list[tuple[str, str]]

ATTEMPT_SECONDS = 10
RETRY_SECONDS = 120  # well below the ten minutes for which an idempotency key is kept
RETRYABLE = {
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
}
# Without pings, a watch would wait forever for a node that has lost power.
KEEPALIVE = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]


def read_file(variable: str) -> bytes | None:
    """Returns the file that an environment variable names, if it is set."""
    name = os.environ.get(variable)
    return Path(name).read_bytes() if name else None


class Client:
    """A client that moves to the next node when one fails."""

    def __init__(self) -> None:
        tls = grpc.ssl_channel_credentials(
            Path(os.environ["CONCLAVE_CACERT"]).read_bytes(),
            read_file("CONCLAVE_CLIENT_KEY"),
            read_file("CONCLAVE_CLIENT_CERT"),
        )
        addresses = os.environ["CONCLAVE_ADDR"].split(",")
        self.nodes = [grpc.secure_channel(a, tls, KEEPALIVE) for a in addresses]
        self.token: Metadata = []
        self.login_due = 0.0

    def next_node(self) -> None:
        self.nodes.append(self.nodes.pop(0))
        time.sleep(random.uniform(0.1, 0.3))

    def retry(self, attempt: Callable[[grpc.Channel, Metadata], T], metadata: Metadata) -> T:
        """Repeats a request until its outcome is known."""
        deadline = time.monotonic() + RETRY_SECONDS
        overtakes: Metadata = []
        while True:
            try:
                return attempt(self.nodes[0], metadata + overtakes)
            except grpc.RpcError as error:
                if error.code() not in RETRYABLE or time.monotonic() > deadline:
                    raise
            if "conclave-idempotency-key" in dict(metadata):
                overtakes = [("conclave-overtakes", "true")]
            self.next_node()

    def credentials(self) -> Metadata:
        """Logs in with the workload's JWT when needed. A client certificate needs no login."""
        if time.monotonic() >= self.login_due and (jwt := read_file("CONCLAVE_JWT_FILE")):
            login = {"role": os.environ["CONCLAVE_ROLE"], "jwt": jwt.decode().strip()}
            request = auth_pb2.LoginRequest(path=os.environ["CONCLAVE_AUTH"] + "/login", input=json.dumps(login).encode())
            response: auth_pb2.LoginResponse = self.retry(
                lambda node, metadata: auth_pb2_grpc.AuthStub(node).Login(request, ATTEMPT_SECONDS, metadata), []
            )
            self.token = [("authorization", "Bearer " + response.token)]
            self.login_due = time.monotonic() + response.ttl_seconds / 2
        return self.token

    def get(self, mount: str, path: str) -> kv_pb2.GetResponse:
        request = kv_pb2.GetRequest(mount=mount, path=path)
        return self.retry(lambda node, metadata: kv_pb2_grpc.KVStub(node).Get(request, ATTEMPT_SECONDS, metadata), self.credentials())

    def put(self, mount: str, path: str, value: bytes) -> kv_pb2.PutResponse:
        """Writes one version: all attempts have the same idempotency key and token."""
        request = kv_pb2.PutRequest(mount=mount, path=path, value=kv_pb2.Value(object=value))
        return self.retry(
            lambda node, metadata: kv_pb2_grpc.KVStub(node).Put(request, ATTEMPT_SECONDS, metadata),
            [*self.credentials(), ("conclave-idempotency-key", str(uuid.uuid4()))],
        )

    def watch(self, mount: str, path: str) -> Iterator[int]:
        """Yields the current version number of an existing secret, and then that of each change."""
        request = kv_pb2.WatchRequest(mount=mount, path=path)
        while True:
            try:
                for event in kv_pb2_grpc.KVStub(self.nodes[0]).Watch(request, metadata=self.credentials()):
                    if event.path:
                        yield event.current_version
                    elif not request.HasField("after"):  # read after the watch has begun, to miss nothing
                        yield self.get(mount, path).version.version
                    request.after.CopyFrom(event.revision)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.OUT_OF_RANGE:
                    request.ClearField("after")
                elif error.code() == grpc.StatusCode.UNAUTHENTICATED and self.token and time.monotonic() >= self.login_due:
                    self.token = []  # it has expired
                elif error.code() not in RETRYABLE:
                    raise
            self.next_node()


def main(command: str, mount: str, path: str) -> None:
    client = Client()
    if command == "get":
        print(client.get(mount, path).value.object.decode())
    elif command == "put":
        for line in sys.stdin.buffer:
            print(client.put(mount, path, line).version.version, flush=True)
    else:
        for version in client.watch(mount, path):
            print(version, flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[1] not in ("get", "put", "watch"):
        sys.exit("usage: client.py get|put|watch MOUNT PATH")
    try:
        main(*sys.argv[1:])
    except grpc.RpcError as error:
        sys.exit(f"{error.code().name}: {error.details()}")
