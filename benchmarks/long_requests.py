"""
How long one large request keeps the other requests of a server, and of a client agent, waiting.

    python -m benchmarks.long_requests [--only TEXT]... [--scale 1.0] [--keys 1000000] [--stacks]

A server with ACLs starts with a large state (see L{benchmarks.large_state}), and a client agent joins it. Each read is
sent to the server, and then to the client agent. What can be done only once is sent to the client agent.

The table has the longest turn of each agent's reactor: no other request is served during a turn. It is CPU time of
the reactor's thread, which other work on the machine changes little. The exit status is 3 after a turn above 25 ms.
"""

import argparse
import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from twisted.names import dns

from benchmarks import large_state
from benchmarks.agents import DNS_PORT, HTTP_PORT, address
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.startup import build
from benchmarks.timed_agent import TimedAgent
from txconsul.basics.steps import finish
from txconsul.serf.tags import write_tags
from txconsul.swim.messages import NodeState
from txconsul.swim.packet import Wrapping
from txconsul.swim.stream import PushPull, write_stream

#: No turn should take longer.
LIMIT_SECONDS = 0.025
#: Seconds after a restore in which the old state is freed.
FREEING_SECONDS = 35.0

MANAGEMENT = large_state.uuid(8, 1)
#: A token that may read nearly everything, so that each row is checked.
LIMITED = large_state.uuid(8, 2)
LIMITED_RULES = "".join(
    f'{kind}_prefix "" {{ policy = "read" }}\n{kind} "hidden" {{ policy = "deny" }}\n'
    for kind in ("node", "service", "session", "key")
)

#: The parts of the state, and their sizes.
SIZES = {
    large_state.catalog: 20_000,
    large_state.tokens: 20_000,
    large_state.intentions: 4_000,
    large_state.sessions: 10_000,
    large_state.locks: 10_000,
    large_state.checks: 10_000,
}


class Agent(TimedAgent):
    """An agent with ACLs."""

    def __init__(self, path: Path, name: str, host: str, stacks: bool, **settings: Any) -> None:
        tokens = {"initial_management": MANAGEMENT, "agent": MANAGEMENT, "dns": MANAGEMENT}
        settings |= {
            "node_name": name,
            "bind_addr": host,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
            "limits": {"http_max_conns_per_client": 2000},
        }
        super().__init__(path, settings, stacks)

    def wait_until_registered(self, name: str) -> None:
        """Return when this agent finds a node in the catalog."""
        while self.process.poll() is None:
            try:
                if self.request("GET", f"/v1/catalog/node/{name}") != b"null":
                    return
            except OSError:
                pass
            time.sleep(0.3)
        raise SystemExit(self.log.read_text())

    def request(self, method: str, path: str, body: Any = None, token: str = MANAGEMENT) -> bytes:
        """The body of the response. @param body: bytes, or a value for JSON. @raise OSError: the status is not 200."""
        connection = http.client.HTTPConnection(self.host, HTTP_PORT, timeout=600)
        try:
            data = body if body is None or isinstance(body, bytes) else json.dumps(body)
            connection.request(method, path, data, {"X-Consul-Token": token})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status != 200:
            raise OSError(f"{method} {path}: {response.status} {content[:200]!r}")
        return content


class Setup(NamedTuple):
    """The agents, and the factor for all sizes."""

    server: Agent
    client: Agent
    scale: float

    def count(self, full: int) -> int:
        """Multiply a size by the scale; the result is at least 1."""
        return max(1, round(full * self.scale))


class Row(NamedTuple):
    """
    One row of the table.

    @ivar needs: a key of L{SIZES}, C{"keys"}, or None.
    @ivar run: does the work, and returns a remark.
    @ivar pause: seconds to wait for work that continues after the response.
    """

    name: str
    needs: object
    run: Callable[[Setup], str]
    pause: float = 0.2


def read(path: str, tokens: Iterable[str] = (MANAGEMENT, LIMITED)) -> Callable[[Setup], str]:
    """A read at both agents, with each token."""

    def run(setup: Setup) -> str:
        sizes = [
            len(agent.request("GET", path, token=token)) for agent in (setup.server, setup.client) for token in tokens
        ]
        return f"{max(sizes) / 1e6:.1f} MB"

    return run


def write(method: str, path: str, body: Any = None) -> Callable[[Setup], str]:
    """A write at the client agent."""

    def run(setup: Setup) -> str:
        setup.client.request(method, path, body)
        return ""

    return run


def remove(node: str) -> Callable[[Setup], str]:
    """The deregistration of a node."""
    return write("PUT", "/v1/catalog/deregister", {"Node": node})


def run_concurrently(work: Callable[[int], object], count: int) -> None:
    """Call a function with each number below C{count}, in a thread each."""
    with ThreadPoolExecutor(count) as threads:
        list(threads.map(work, range(count)))


def look_up(host: str, name: str, kind: int) -> None:
    """Send a DNS query. @raise OSError: there is no answer."""
    message = dns.Message()  # type: ignore[no-untyped-call]
    message.addQuery(name.encode(), kind)  # type: ignore[no-untyped-call]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.settimeout(60)
        connection.sendto(message.toStr(), (host, DNS_PORT))  # type: ignore[no-untyped-call]
        message.fromStr(connection.recv(4096))  # type: ignore[no-untyped-call]
    if not message.answers:
        raise OSError(f"no answer for {name}")


def reverse_lookups(setup: Setup) -> str:
    """Ten PTR queries at once, at each agent."""
    run_concurrently(lambda number: look_up(setup.server.host, f"{number}.0.1.10.in-addr.arpa", dns.PTR), 10)
    run_concurrently(lambda number: look_up(setup.client.host, f"{number}.0.1.10.in-addr.arpa", dns.PTR), 10)
    return ""


def large_service_by_dns(setup: Setup) -> str:
    """An SRV query for the large service, at each agent."""
    for agent in (setup.server, setup.client):
        look_up(agent.host, "large.service.consul", dns.SRV)
    return ""


def prepared_query(setup: Setup) -> str:
    """Execute a query for the large service."""
    setup.server.request("POST", "/v1/query", {"Name": "large", "Service": {"Service": "large"}})
    return read("/v1/query/large/execute")(setup)


def read_tree(setup: Setup) -> str:
    """A transaction that reads 1/64 of the keys, at each agent."""
    operations = [{"KV": {"Verb": "get-tree", "Key": "service/01/"}}]
    sizes = [len(agent.request("PUT", "/v1/txn", operations, LIMITED)) for agent in (setup.server, setup.client)]
    return f"{max(sizes) / 1e6:.1f} MB"


def write_service_defaults(setup: Setup) -> str:
    """64 concurrent writes, half of them at each agent."""

    def put(number: int) -> None:
        entry = {"Kind": "service-defaults", "Name": f"api-{number}", "Protocol": "http"}
        (setup.server, setup.client)[number % 2].request("PUT", "/v1/config", entry)

    run_concurrently(put, 64)
    return ""


def write_other_entries(setup: Setup) -> str:
    """64 concurrent writes of each other kind of config entry that is validated with discovery chains."""
    kinds: list[Callable[[int], dict[str, Any]]] = [
        lambda n: {"Kind": "proxy-defaults", "Config": {"protocol": ("http", "http2")[n % 2], "number": n}},
        lambda n: {"Kind": "service-resolver", "Name": f"api-{n}", "ConnectTimeout": "3s"},
        lambda n: {"Kind": "service-router", "Name": f"routed-{n}"},
        lambda n: {"Kind": "terminating-gateway", "Name": f"out-{n}"},
        lambda n: {
            "Kind": "exported-services",
            "Name": "default",
            "Services": [{"Name": "*", "Consumers": [{"Peer": f"peer-{n}"}]}],
        },
    ]
    for entry in kinds:
        run_concurrently(lambda n, entry=entry: setup.client.request("PUT", "/v1/config", entry(n)), 64)  # type: ignore[misc]
    return ""


def rotate_root(setup: Setup) -> str:
    """A new root certificate, after which the agents replace the certificates of L{sign_leaves} within 30 seconds."""
    config = json.loads(setup.server.request("GET", "/v1/connect/ca/configuration"))
    config["Config"]["PrivateKeyBits"] = 384
    setup.server.request("PUT", "/v1/connect/ca/configuration", config)
    return ""


def sign_leaves(setup: Setup) -> str:
    """300 concurrent requests for leaf certificates, at each agent."""
    config = json.loads(setup.server.request("GET", "/v1/connect/ca/configuration"))
    config["Config"]["CSRMaxPerSecond"] = 0
    setup.server.request("PUT", "/v1/connect/ca/configuration", config)
    run_concurrently(
        lambda number: setup.server.request("GET", f"/v1/agent/connect/ca/leaf/a{number}"), setup.count(300)
    )
    run_concurrently(
        lambda number: setup.client.request("GET", f"/v1/agent/connect/ca/leaf/b{number}"), setup.count(300)
    )
    return ""


def write_behind_readers(role: str) -> Callable[[Setup], str]:
    """Writes at the client agent, while 1,000 connections read a list at the agent of this role, again and again."""

    def run(setup: Setup) -> str:
        keys = [{"KV": {"Verb": "set", "Key": f"list/{number}", "Value": "eA=="}} for number in range(256)]
        for start in range(0, len(keys), 64):
            setup.server.request("PUT", "/v1/txn", keys[start : start + 64])
        url = f"http://{getattr(setup, role).host}:{HTTP_PORT}/v1/kv/list/?recurse"
        flags = ["-t1", f"-c{setup.count(1000)}", "-d6s", "--timeout=60s", f"-HX-Consul-Token: {LIMITED}"]
        longest = 0.0
        with subprocess.Popen(["wrk", *flags, url], stdout=subprocess.DEVNULL) as readers:
            while readers.poll() is None:
                started = time.monotonic()
                setup.client.request("PUT", "/v1/kv/probe", b"x")
                longest = max(longest, time.monotonic() - started)
                time.sleep(0.1)
        return f"slowest write {longest * 1000:.0f} ms"

    return run


def verify_state(setup: Setup) -> str:
    """Let the server compute the digests of its tables."""
    comparison = json.loads(setup.client.request("PUT", "/v1/txconsul/verify-state"))
    return f"{len(comparison['Compared'])} server"


def save(setup: Setup) -> str:
    """Save a snapshot at each agent."""
    return read("/v1/snapshot", [MANAGEMENT])(setup)


def restore(setup: Setup) -> str:
    """Restore a snapshot at the client agent."""
    setup.client.request("PUT", "/v1/snapshot", setup.server.request("GET", "/v1/snapshot"))
    return ""


def push_pull(setup: Setup) -> str:
    """Send each agent the state of 5,000 members: first they are new, then known. All have one port of this process."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as members:
        members.bind((address(3), 0))
        host, port = members.getsockname()
        tags = {"role": "node", "dc": "dc1", "vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": "1.21.4:0"}
        nodes = [
            NodeState(
                name=f"member-{number}",
                addr=socket.inet_aton(host),
                port=port,
                incarnation=1,
                meta=write_tags({**tags, "id": large_state.uuid(9, number)}),
                vsn=bytes([1, 5, 2, 2, 5, 4]),
            )
            for number in range(setup.count(5000))
        ]
        request = finish(write_stream(PushPull(True, nodes, b""), Wrapping(entropy=os.urandom), compress=False))
        for agent in (setup.client, setup.server) * 2:
            with socket.create_connection((agent.host, 8301), timeout=60) as connection:
                connection.sendall(request)
                size = len(connection.makefile("rb").read())
            while len(json.loads(agent.request("GET", "/v1/agent/members"))) < len(nodes):
                time.sleep(0.5)
    return f"{size / 1e6:.1f} MB"


_CATALOG, _TOKENS, _INTENTIONS, _SESSIONS, _LOCKS, _CHECKS = SIZES
_FAILURE = {"Node": "failing", "SkipNodeUpdate": True, "Check": {"CheckID": "alive", "Status": "critical"}}

ROWS = (
    Row("keys: `?recurse`", "keys", read("/v1/kv/service?recurse", [MANAGEMENT])),
    Row("keys: `?recurse&pretty` of 1/64", "keys", read("/v1/kv/service/01/?recurse&pretty")),
    Row("keys: `?keys`", "keys", read("/v1/kv/service?keys", [LIMITED])),
    Row("keys: `?keys&separator=/`", "keys", read("/v1/kv/service/?keys&separator=/")),
    Row("keys: `get-tree` of 1/64", "keys", read_tree),
    Row("catalog: health of the large service", _CATALOG, read("/v1/health/service/large")),
    Row("catalog: its instances", _CATALOG, read("/v1/catalog/service/large")),
    Row("catalog: all services", _CATALOG, read("/v1/catalog/services")),
    Row("catalog: all nodes", _CATALOG, read("/v1/catalog/nodes")),
    Row("catalog: all checks", _CATALOG, read("/v1/health/state/any")),
    Row("catalog: the services of a node", _CATALOG, read("/v1/catalog/node/crowded")),
    Row("catalog: the same as a list", _CATALOG, read("/v1/catalog/node-services/crowded")),
    Row("catalog: the checks of a node", _CATALOG, read("/v1/health/node/crowded")),
    Row("catalog: `ui/nodes`", _CATALOG, read("/v1/internal/ui/nodes")),
    Row("catalog: `ui/node`", _CATALOG, read("/v1/internal/ui/node/crowded")),
    Row("catalog: `ui/services`", _CATALOG, read("/v1/internal/ui/services")),
    Row("catalog: `ui/catalog-overview`", _CATALOG, read("/v1/internal/ui/catalog-overview", [MANAGEMENT])),
    Row("catalog: a prepared query for the large service", _CATALOG, prepared_query),
    Row("catalog: the large service by DNS", _CATALOG, large_service_by_dns),
    Row("catalog: ten PTR queries", _CATALOG, reverse_lookups),
    Row("list tokens", _TOKENS, read("/v1/acl/tokens", [MANAGEMENT])),
    Row("list policies", _TOKENS, read("/v1/acl/policies", [MANAGEMENT])),
    Row("list roles", _TOKENS, read("/v1/acl/roles", [MANAGEMENT])),
    Row("list sessions", _SESSIONS, read("/v1/session/list")),
    Row("list the sessions of a node", _SESSIONS, read("/v1/session/node/sessions")),
    Row("list intentions", _INTENTIONS, read("/v1/connect/intentions")),
    Row("list config entries", _INTENTIONS, read("/v1/config/service-intentions")),
    Row("64 writes of `service-defaults`", _INTENTIONS, write_service_defaults),
    Row("64 writes of other config entries", _INTENTIONS, write_other_entries),
    Row("leaf certificates", None, sign_leaves),
    Row("leaf certificates: a new root", None, rotate_root, 32.0),
    Row("readers at the server", None, write_behind_readers("server")),
    Row("readers at the client agent", None, write_behind_readers("client")),
    Row("remove a node with sessions", _SESSIONS, remove("sessions")),
    Row("fail a check with sessions", _SESSIONS, write("PUT", "/v1/catalog/register", _FAILURE)),
    Row("remove a node with locked keys", _LOCKS, remove("locks")),
    Row("remove a node with checks", _CHECKS, remove("checks")),
    Row("remove a node with services", _CATALOG, remove("crowded")),
    Row("doctor: `-verify-state`", "keys", verify_state),
    Row("snapshot: save", "keys", save, 1.0),
    Row("snapshot: restore", "keys", restore, FREEING_SECONDS),
    Row("keys: delete all", "keys", write("DELETE", "/v1/kv/?recurse"), 10.0),
    Row("push/pull", None, push_pull, 3.0),
)


def measure(row: Row, setup: Setup) -> float:
    """Run a row, and print it. @return: the longest turn of both agents, in seconds."""
    agents = (setup.server, setup.client)
    for agent in agents:
        agent.read_longest_turn()
    started = time.monotonic()
    remark = row.run(setup)
    elapsed = time.monotonic() - started
    time.sleep(row.pause)
    turns = [agent.read_longest_turn() for agent in agents]
    print_row(row.name, remark or "-", f"{elapsed:.1f} s", *[f"{seconds * 1000:.0f} ms" for seconds, _ in turns])
    for role, (seconds, stacks) in zip(("server", "client"), turns, strict=True):
        if seconds > LIMIT_SECONDS and stacks:
            print(f"  {role}:\n{stacks}", end="", flush=True)
    return max(seconds for seconds, _ in turns)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--only", action="append", metavar="TEXT", help="only the rows whose names contain this")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for all sizes")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--stacks", action="store_true", help="show what ran in the turns above the limit")
    options = parser.parse_args()
    rows = [row for row in ROWS if any(text in row.name for text in options.only or [""])]
    needed = {row.needs for row in rows}
    commands = [part(round(size * options.scale)) for part, size in SIZES.items() if part in needed]
    with ExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="txc-long-")))
        keys = round(options.keys * options.scale) if "keys" in needed else 1
        build(path / "server", keys, commands=chain(*commands))
        server = Agent(path, "server", address(1), options.stacks, server=True, bootstrap_expect=1)
        stack.callback(server.kill)
        server.wait_until_registered("server")
        client = Agent(path, "client", address(2), options.stacks, retry_join=[server.host])
        stack.callback(client.kill)
        client.wait_until_registered("client")
        server.request("PUT", "/v1/acl/policy", {"Name": "limited", "Rules": LIMITED_RULES})
        server.request("PUT", "/v1/acl/token", {"SecretID": LIMITED, "Policies": [{"Name": "limited"}]})
        print_header("request", "result", "took", "longest turn: server", "client agent")
        longest = max(measure(row, Setup(server, client, options.scale)) for row in rows)
        print(f"\nPeak memory: server {server.peak_mb():.0f} MB, client agent {client.peak_mb():.0f} MB.")
    sys.exit(ABOVE_LIMIT if longest > LIMIT_SECONDS else 0)


if __name__ == "__main__":
    main()
