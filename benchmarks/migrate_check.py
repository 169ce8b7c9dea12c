"""
The time of C{txconsul migrate check} for a large state, and the longest step of the same check in a server.

    python -m benchmarks.migrate_check [KEYS [INSTANCES]]

Half of the instances are sidecars, ten for each service, with five upstreams. Those of each tenth service are
transparent proxies. Each service has intentions, a router, a policy and a token.
"""

from __future__ import annotations

import gc
import resource
import subprocess
import sys
import time
from io import BytesIO
from tempfile import NamedTemporaryFile
from typing import Any

from benchmarks.large_state import Commands, uuid
from txconsul.agent.object_check import snapshot_file
from txconsul.codec.config_entry import entry_from
from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, Upstream
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.state.commands import apply
from txconsul.state.snapshot import freeze
from txconsul.state.store import Store
from txconsul.steps import Steps
from txconsul.storage.snapshot_archive import open_archive, write_archive
from txconsul.testing import MemoryCluster


def _entry(kind: str, name: str, **fields: object) -> tuple[Command, Any]:
    entry = entry_from({"Kind": kind, "Name": name, **fields}).normalize()
    return Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry)


def _service(number: int, count: int) -> Commands:
    name = f"s{number}"
    callers = [{"Name": f"s{(number - step) % count}", "Action": "allow"} for step in range(1, 6)]
    yield _entry("service-intentions", name, Sources=callers)
    yield _entry("service-router", name, Routes=[{"Match": {"HTTP": {"PathRegex": "/v[12]/.*"}}}])
    policy = acl.ACLPolicy(id=uuid(1, number), name=name, rules=f'key_prefix "{name}/" {{ policy = "write" }}')
    yield Command.ACL_POLICY_SET, acl.ACLPolicyBatchSetRequest(policies=(policy,))
    token = acl.ACLToken(accessor_id=uuid(2, number), secret_id=uuid(3, number), policies=(acl.ACLLink(id=policy.id),))
    yield Command.ACL_TOKEN_SET, acl.ACLTokenBatchSetRequest(tokens=(token,))
    upstreams = tuple(
        Upstream(
            destination_type="service", destination_name=f"s{(number + step) % count}", local_bind_port=9000 + step
        )
        for step in range(1, 6)
    )
    for instance in range(10):
        id, node = f"{name}-{instance}", (number * 10 + instance) // 10 + instance * 7
        proxy = ConnectProxyConfig(
            destination_service_name=name,
            destination_service_id=id,
            local_service_port=80 + instance,
            mode="" if number % 10 else "transparent",
            upstreams=upstreams,
        )
        sidecar = NodeService(
            kind="connect-proxy",
            id=f"{id}-sidecar-proxy",
            service=f"{name}-sidecar-proxy",
            port=21000 + instance,
            proxy=proxy,
        )
        for service in (NodeService(id=id, service=name, port=80 + instance), sidecar):
            address = f"10.1.{node >> 8}.{node & 255}"
            yield Command.REGISTER, RegisterRequest(datacenter="dc1", node=f"n{node}", address=address, service=service)


def _commands(keys: int, instances: int) -> Commands:
    yield _entry("proxy-defaults", "global", Config={"protocol": "http"})
    for number in range(keys):
        yield Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=b"app/%d" % number, value=b"x" * 100))
    for number in range(instances // 20):
        yield from _service(number, instances // 20)


def _state(keys: int, instances: int) -> Store:
    """Add the objects to the state of a new server, which has a certificate authority."""
    cluster, state = MemoryCluster(1, 0).start(), BytesIO()
    cluster.advance(3)
    open_archive(BytesIO(cluster.servers[0].ask("GET", "/v1/snapshot").body), state)
    cluster.stop()
    state.seek(0)
    store = snapshot_file.load_state(state, lambda kind, done, total: None)
    for index, (command, request) in enumerate(_commands(keys, instances), 100):
        result = apply(store, index, command, request)
        assert not isinstance(result, Exception), result
        store.applied()
    return store


def _longest_step(store: Store) -> float:
    """Return the most CPU seconds between two places at which a server would do other work."""
    longest, last = 0.0, time.thread_time()

    def timed(steps: Steps[object]) -> object:
        nonlocal longest, last
        while True:
            longest, last = max(longest, time.thread_time() - last), time.thread_time()
            try:
                next(steps)
            except StopIteration as end:
                return end.value

    gc.disable()  # an agent freezes its state, so that collections are short
    snapshot_file.finish = timed  # type: ignore[attr-defined,assignment]
    snapshot_file.problems_of_state(store, None, lambda kind, done, total: None)
    return longest


def main(keys: int = 100_000, instances: int = 20_000) -> None:
    store = _state(keys, instances)
    state = b"".join(freeze(store))
    with NamedTemporaryFile() as file:
        file.writelines(write_archive(SnapshotMeta(id="1", index=1, term=1, size=len(state)), BytesIO(state), 0))
        file.flush()
        began = time.monotonic()
        subprocess.run([sys.executable, "-m", "txconsul", "migrate", "check", file.name], check=True)
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{time.monotonic() - began:.1f} s, {used.ru_utime + used.ru_stime:.1f} s of CPU")
    print(f"longest step: {1000 * _longest_step(store):.0f} ms")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
