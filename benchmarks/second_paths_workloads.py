"""The workloads of L{benchmarks.second_paths}: for each path, what it was made for."""

from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import NamedTuple

from benchmarks.agents import HTTP_PORT
from benchmarks.lifelike import set_check, set_instance
from benchmarks.routes_cluster import CONNECTIONS, Client, Cluster, run_all
from benchmarks.routes_workloads import Run, Workload, _measured, _repeated, workloads
from benchmarks.second_paths_background import CHECKS, IDLE, LocalWork
from benchmarks.secured import READ_CATALOG

#: The instances of the service C{svc-large}, and the clients that wait for one change.
LARGE, WATCHERS = 200, 32
_WATCHER = "5ec2e700-0000-4000-8000-%012d"
#: What Go's client sends beside the token.
_GO_HEADERS = "\r\nUser-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip"


class Case(NamedTuple):
    """
    @ivar agent: gets the requests. Only C{far_server} has an audit log.
    @ivar without: paths that are off in all rounds.
    """

    path: str
    workload: Workload | LocalWork
    agent: str = "client"
    without: tuple[str, ...] = ()


async def fill(cluster: Cluster) -> None:
    """Write the data of L{Cluster.fill}, and what only these workloads need."""

    async def add_instance(api: Client, node: int) -> None:
        await api.request("PUT", "txn", set_instance(node, "svc-large"))
        position = {"Vec": [node * 37 % LARGE / 1e4] * 8, "Error": 1.5, "Height": 0.001}
        await api.request("PUT", "coordinate/update", {"Node": f"host{node}", "Coord": position})

    async def add_rest(api: Client, _: int) -> None:
        await api.request("PUT", "agent/token/dns", {"Token": cluster.token})
        await api.request("POST", "query", {"Name": "large", "Service": {"Service": "svc-large", "Tags": ["prod"]}})
        rules = "".join(f'key_prefix "app/{number}" {{ policy = "read" }}\n' for number in range(20))
        await api.request("PUT", "acl/policy", {"Name": "job", "Rules": rules})
        await api.request("PUT", "acl/policy", {"Name": "catalog", "Rules": READ_CATALOG})
        await api.request("PUT", "acl/role", {"Name": "job", "Policies": [{"Name": "job"}]})
        template = {"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.suffix}"}}
        await api.request("POST", "query", {"Name": "tagged-", **template})
        await api.request("PUT", "config", {"Kind": "service-defaults", "Name": "web-routed", "Protocol": "http"})
        for number in range(WATCHERS):
            policies = [{"Name": "catalog"}, {"Name": "job"}]
            await api.request("PUT", "acl/token", {"SecretID": _WATCHER % number, "Policies": policies})

    await cluster.fill()
    await cluster.prepare(cluster.server, add_instance, range(LARGE))
    await cluster.prepare(cluster.server, add_rest, [0])


def _get(target: str, connections: int = CONNECTIONS, token: str = "") -> Workload:
    """Repeat a read. An C{N} at the end of the target becomes the number of one of the keys."""

    def prepare(cluster: Cluster, numbers: range) -> AbstractAsyncContextManager[Run]:
        async def read(api: Client, number: int) -> None:
            varied = f"{target[:-1]}{number % cluster.keys}" if target.endswith("N") else target
            await api.request("GET", varied, token=(token or cluster.token) + _GO_HEADERS)

        return _measured(cluster, read, numbers, count=connections)

    return Workload(f"GET {target}{', one connection' * (connections == 1)}", prepare, 2000)


def _after_change(target: str, watchers: int = 1, of_tags: bool = False) -> Workload:
    """Change one instance of the large service, for which blocking queries with different tokens wait."""

    def change(number: int) -> object:
        operation = set_instance(0, "svc-large")[0] if of_tags else set_check(0, "svc-large")
        kind, fields = ("Service", {"Tags": ["prod", f"v{number}"]}) if of_tags else ("Check", {"Output": f"{number}"})
        operation[kind][kind] |= fields
        return operation

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        async def deliver(writer: Client, number: int) -> None:
            for api in clients:
                api.send("GET", f"{target}{'&' if '?' in target else '?'}index={api.index}")
            await writer.request("PUT", "txn", [change(number)])
            for api in clients:
                await api.receive()

        writers = await cluster.connect(cluster.server, cluster.management, 1)
        clients = [(await cluster.connect(cluster.client, _WATCHER % at, 1))[0] for at in range(watchers)]
        for api in clients:
            await api.request("GET", target)
        yield lambda: run_all(writers, deliver, numbers)
        for api in writers + clients:
            api.close()

    return Workload(f"a change reaches {watchers} of GET {target}", prepare)


@asynccontextmanager
async def _event_streams(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    async def deliver(api: Client, number: int) -> None:
        await api.request("PUT", "kv/app/event/a", f"{number:0100}")
        for reader, _ in streams:
            await reader.readuntil(b64encode(b"%0100d" % number))

    streams = [await cluster.open_connection(cluster.client, HTTP_PORT) for _ in range(WATCHERS)]
    for reader, writer in streams:
        headers = f"{cluster.token}\r\nAccept: text/event-stream"
        Client(reader, writer, headers).send("GET", "txconsul/kv/events?prefix=app/event/")
        await reader.readuntil(b"\r\n\r\n")
    async with _measured(cluster, deliver, numbers, count=1) as run:
        yield run
    for _, writer in streams:
        writer.close()


@asynccontextmanager
async def _new_tokens(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    secrets = {}

    async def create(api: Client, number: int) -> None:
        token = {"Local": True, "Roles": [{"Name": "job"}], "ServiceIdentities": [{"ServiceName": f"job{number}"}]}
        secrets[number] = (await api.json("PUT", "acl/token", token))["SecretID"]

    await cluster.prepare(cluster.server, create, numbers)
    async with _measured(
        cluster, lambda api, n: api.request("GET", "agent/checks", token=secrets[n]), numbers, count=1
    ) as run:
        yield run


async def _write_intentions(api: Client, number: int) -> None:
    sources = [{"Name": f"svc{source}", "Action": "allow"} for source in (*range(100), 100 + number)]
    await api.request("PUT", "config", {"Kind": "service-intentions", "Name": "web-called", "Sources": sources})


async def _write_router(api: Client, number: int) -> None:
    routes = [{"Match": {"HTTP": {"PathRegex": f"/v{route}/users/[0-9]+/(cart|orders)"}}} for route in range(5)]
    entry = {"Kind": "service-router", "Name": "web-routed", "Routes": routes, "Meta": {"version": f"{number}"}}
    await api.request("PUT", "config", entry)


def cases() -> list[Case]:
    """Return all cases. Those that leave work in the background are the last."""
    of_routes = {workload.name: workload for workload in workloads()}
    key, keys, lone_key = _get("kv/app/1"), _get("kv/app/N"), _get("kv/app/1", 1)
    health, watch = _get("health/service/svc1"), _after_change("health/service/svc-large")
    address, leaf = of_routes["DNS A NAME.service.consul"]._replace(most=2000), of_routes["a new leaf certificate"]
    new_tokens = Workload("the first read of a token with a role and an identity", _new_tokens, 16)
    metrics = _repeated("metrics for Prometheus", lambda api, _: api.request("GET", "agent/metrics?format=prometheus"))
    return [
        Case("system/epoll_reactor.py", key),
        Case("system/epoll_reactor.py", lone_key),
        Case("subscriptions", watch),
        Case("nothing", key),
        Case("net/tls/direct_records.py", key),
        Case("net/tls/direct_records.py", lone_key),
        Case("http_heads", key, "server"),
        Case("http_headers", keys, "server", ("http_heads",)),
        Case("http_calls", _get("health/service/svc1?passing&stale&tag=prod"), "server", ("http_heads",)),
        Case("http_bodies", _get("catalog/node/one1"), "server"),
        Case("http_gzip", _get("agent/services")),
        Case("dns", address, "server"),
        Case("results", _get("health/service/svc-large")),
        Case("views", health, "server"),
        Case("query_selections", _get("query/large/execute?limit=3"), "server"),
        Case("door/rtt_sort.py", _get("query/large/execute?limit=3&near=host0"), "server"),
        Case("acl_tokens", key, "server"),
        Case("agent/monitoring/debug_config.py", of_routes["GET agent/self"]),
        Case("records/filter.py", _get("agent/services?filter=Port==1")),
        Case("api/dns/queries.py", address, "server"),
        Case("api/dns/authoritative_responses.py", address, "server", ("dns",)),
        Case("api/http/audit_log.py", key, "far_server"),
        Case("api/methods/kv/pages.py", _get("txconsul/kv?prefix=app/&limit=20", token=_WATCHER % 0), "server"),
        Case("state/query_template.py", _get("query/tagged-svc1/execute"), "server"),
        Case("api/http/agent/prometheus.py", metrics, "server"),
        Case("metrics/names.py", metrics, "server"),
        Case("instances", watch, "server"),
        Case("state/catalog/instance_cache.py", watch, "server"),
        Case("state/catalog/list_cache.py", _after_change("internal/ui/services", of_tags=True), "server"),
        Case("state/schema/service_tags.py", _after_change("catalog/services", of_tags=True), "server"),
        Case("api/http/kv/events.py", Workload(f"a write reaches {WATCHERS} event streams", _event_streams), "server"),
        Case("acl_rules", new_tokens),
        Case("acl_policies", new_tokens),
        Case("acl_roles", new_tokens),
        Case("providers/builtin_ca.py", leaf),
        Case(
            "records/codec/gohash.py",
            _repeated("change one of 100 intentions of an entry", _write_intentions),
            "server",
        ),
        Case("connect/envoy_regex.py", _repeated("write a router with five expressions", _write_router), "server"),
        Case("net/host_names.py", CHECKS, "benchmark"),
        Case("gossip/protocol.py", IDLE, "benchmark"),
        Case("serf/server_members.py", IDLE, "benchmark"),
    ]
