"""Starts Coracle and etcd with their default settings, and makes the same calls to both."""

import base64
import json
from http.client import HTTPConnection, HTTPException
from typing import Any, Protocol

from .machines import Machine

TTL_SECONDS = 10
CALL_SECONDS = 1.0


class UnavailableError(Exception):
    """The node has failed, or has not responded in time."""


def call(
    machine: Machine, method: str, path: str, body: str = "", timeout: float = CALL_SECONDS
) -> tuple[int, Any]:
    connection = HTTPConnection(machine.client_address, timeout=timeout)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        text = response.read()
    except (OSError, HTTPException) as error:
        raise UnavailableError(str(error)) from error
    finally:
        connection.close()
    if response.status >= 500:
        raise UnavailableError(text)
    return response.status, json.loads(text) if text.startswith(b"{") else text


def expect(
    machine: Machine, method: str, path: str, body: str = "", timeout: float = CALL_SECONDS
) -> Any:
    status, response = call(machine, method, path, body, timeout)
    if status >= 300:
        raise RuntimeError(f"{method} {path} returned {status}: {response}")
    return response


def status(machine: Machine) -> Any:
    """Both services serve etcd's API."""
    return expect(machine, "POST", "/v3/maintenance/status", "{}")


class Service(Protocol):
    def command(self, machine: Machine, members: list[Machine]) -> list[str]: ...

    def put(self, machine: Machine, key: str, value: str) -> None: ...

    def hold(self, machine: Machine, name: str) -> list[str]:
        """Takes a lock and registers an instance. Returns what `renew` needs for each."""

    def renew(self, machine: Machine, held: str) -> bool:
        """Returns whether the lock or the registration still exists."""


class Coracle:
    def __init__(self, program: str) -> None:
        self._program = program

    def command(self, machine: Machine, members: list[Machine]) -> list[str]:
        cluster = ",".join(f"{member.name}={member.peer_address}" for member in members)
        addresses = ["--listen", machine.client_address, "--peer-listen", machine.peer_address]
        identity = [
            "--name",
            machine.name,
            "--data",
            str(machine.disk / "data"),
            "--initial-cluster",
            cluster,
        ]
        return [self._program, "serve", *identity, *addresses, "--peer-allow-plain"]

    def put(self, machine: Machine, key: str, value: str) -> None:
        expect(machine, "PUT", f"/v1/kv/{key}", value)

    def hold(self, machine: Machine, name: str) -> list[str]:
        lock = f"/v1/locks/{name}"
        instance = f"/v1/services/web/instances/{name}"
        session = expect(machine, "POST", f"{lock}/acquire?ttl={TTL_SECONDS}s", timeout=5)[
            "session"
        ]
        expect(
            machine,
            "PUT",
            f"{instance}?ttl={TTL_SECONDS}s",
            '{"address":"192.0.2.1","port":80}',
            timeout=5,
        )
        return [f"{lock}/renew?session={session}", f"{instance}/renew"]

    def renew(self, machine: Machine, held: str) -> bool:
        return call(machine, "POST", held)[0] == 200


class Etcd:
    """Locks and registrations are both leases."""

    def __init__(self, program: str) -> None:
        self._program = program

    def command(self, machine: Machine, members: list[Machine]) -> list[str]:
        cluster = ",".join(f"{member.name}=http://{member.peer_address}" for member in members)
        return [
            self._program,
            f"--name={machine.name}",
            f"--data-dir={machine.disk / 'data'}",
            f"--initial-cluster={cluster}",
            f"--listen-client-urls=http://{machine.client_address}",
            f"--advertise-client-urls=http://{machine.client_address}",
            f"--listen-peer-urls=http://{machine.peer_address}",
            f"--initial-advertise-peer-urls=http://{machine.peer_address}",
        ]

    def put(self, machine: Machine, key: str, value: str) -> None:
        fields = {"key": key, "value": value}
        encoded = {name: base64.b64encode(text.encode()).decode() for name, text in fields.items()}
        expect(machine, "POST", "/v3/kv/put", json.dumps(encoded))

    def hold(self, machine: Machine, _name: str) -> list[str]:
        grant = json.dumps({"TTL": TTL_SECONDS})
        return [
            expect(machine, "POST", "/v3/lease/grant", grant, timeout=5)["ID"] for _ in range(2)
        ]

    def renew(self, machine: Machine, held: str) -> bool:
        response = expect(machine, "POST", "/v3/lease/keepalive", json.dumps({"ID": held}))
        if "result" not in response:
            raise UnavailableError(response)
        return int(response["result"].get("TTL", 0)) > 0
