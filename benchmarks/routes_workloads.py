"""What L{benchmarks.routes} measures: the samples of the routes, DNS names, and sequences of requests."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from random import Random
from typing import NamedTuple

from benchmarks.agents import DEADLINE_SECONDS
from benchmarks.lifelike import dns_query, set_check
from benchmarks.routes_cluster import CONNECTIONS, INSTANCES, Client, Cluster, Operation, Writer, run_all
from benchmarks.secured import READ_CATALOG, RequestFailed
from benchmarks.xds_streams import GRPC_PORT, SidecarProtocol
from tests.api.http.route_samples import SAMPLES, Sample
from txconsul.net.http_server.server import HALF_CLOSED_SECONDS_MAX

#: Blocking queries that are open at once.
WATCHES = 1000
#: The proxies of a service whose health is read for the first time.
SIDECARS = 30
#: Samples that contact other agents or addresses.
_LEFT_OUT = ("operator/keyring", "event/fire")
#: Routes that Consul 1.21 lacks.
_NOT_IN_CONSUL = (
    "connect/ca/rotation",
    "txconsul/",
    "imported-services",
    "internal/rpc/",
    "internal/ui/oidc",
    "operator/feature",
)
#: Requests that must precede a sample at the client agent. In the tests, earlier samples do that.
_LOCAL_CHECK = "PUT", "agent/check/register", {"Name": "brief", "TTL": "1h"}
_BEFORE_AT_CLIENT = {
    "agent/service/deregister/web-brief": ("PUT", "agent/service/register", {"Name": "web-brief"}),
    **{f"agent/check/{verb}/brief": _LOCAL_CHECK for verb in ("warn", "fail", "pass", "update", "deregister")},
}
#: Reads of what an earlier sample has written.
_WRITTEN_KEYS = {
    "kv/shop/large": ("PUT", "kv/shop/large", "x" * 500_000),
    "kv/shop/%FF?keys": ("PUT", "kv/shop/%FF%20", "x"),
}
#: Requests that remove what a sample has added to the client agent.
_AFTER_AT_CLIENT = {
    "agent/service/register": ("PUT", "agent/service/deregister/web-brief", b""),
    **{
        f"agent/check/{verb}": ("PUT", "agent/check/deregister/brief", b"")
        for verb in ("register", "warn/brief", "fail/brief", "pass/brief", "update/brief")
    },
}
#: Reads with one of these in their target leave a query or a subscription in the background, or write a file.
_READS_WITH_EFFECTS = ("cached", "index=", "agent/connect/", "snapshot")
#: The writes that the other datacenter copies. It may pause for up to so many seconds between its rounds.
REPLICATION_SECONDS = 0.7
_REPLICATED = ("acl/token", "acl/policy", "acl/role", "config", "connect/intentions")
#: Rules that hide some nodes and services of the samples' data.
_HIDING_RULES = 'node_prefix "hidden" { policy = "deny" }\nservice_prefix "db" { policy = "deny" }\n'
_A, _PTR, _SOA, _TXT, _SRV = 1, 12, 6, 16, 33

#: Runs the measured operations.
Run = Callable[[], Awaitable[object]]


class Workload(NamedTuple):
    """
    @ivar prepare: is called with the cluster and a number for each operation. Only what it gives is measured.
    @ivar most: the most operations in one round.
    @ivar is_replicated: it writes what the other datacenter copies.
    @ivar only_reads: it writes nothing, and leaves no work in the background.
    """

    name: str
    prepare: Callable[[Cluster, range], AbstractAsyncContextManager[Run]]
    most: int = 300
    is_replicated: bool = False
    only_reads: bool = False


@asynccontextmanager
async def _measured(
    cluster: Cluster, operation: Operation, numbers: range, at_server: bool = False, count: int = CONNECTIONS
) -> AsyncIterator[Run]:
    clients = await cluster.connect(cluster.server if at_server else cluster.client, cluster.token, count)
    try:
        yield lambda: run_all(clients, operation, numbers)
    finally:
        for client in clients:
            client.close()


def _repeated(name: str, operation: Operation, *, at_server: bool = False) -> Workload:
    return Workload(name, lambda cluster, numbers: _measured(cluster, operation, numbers, at_server))


def _sample_name(sample: Sample) -> str:
    name = f"{sample.method} {sample.target}".replace("$N", "").replace("$ID", "ID")
    if sample.target == "txn":
        ((kind, operation),) = sample.body[0].items()
        name += f": {kind} {operation['Verb']}"
    return name


def _of_sample(sample: Sample) -> Workload:
    at_client, after = _BEFORE_AT_CLIENT.get(sample.target), _AFTER_AT_CLIENT.get(sample.target)
    before = at_client or sample.before or _WRITTEN_KEYS.get(sample.target)

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        ids = {}

        async def create(api: Client, number: int) -> None:
            if isinstance(created := await api.json(*cluster.varied(before, number)), dict):
                ids[number] = created.get("ID") or created.get("AccessorID") or ""

        if before:
            await cluster.prepare(cluster.client if at_client else cluster.server, create, numbers)
            await asyncio.sleep(REPLICATION_SECONDS if before[1].startswith(_REPLICATED) else 0)
        requests = {number: cluster.varied(sample[:3], number, ids.get(number, "")) for number in numbers}
        connections = 1 if sample.target == "connect/ca/configuration" else CONNECTIONS  # Consul refuses a second
        async with _measured(cluster, lambda api, n: api.request(*requests[n]), numbers, count=connections) as run:
            yield run
        if after:
            await cluster.prepare(cluster.client, lambda api, n: api.request(*cluster.varied(after, n)), numbers)

    is_replicated = sample.method != "GET" and sample.target.startswith(_REPLICATED)
    only_reads = sample.method == "GET" and not before and not any(one in sample.target for one in _READS_WITH_EFFECTS)
    return Workload(_sample_name(sample), prepare, 100 if before or after else 300, is_replicated, only_reads)


def _of_samples(*, reads: bool) -> Iterator[Workload]:
    for sample in SAMPLES:
        is_read = sample.method == "GET" and not sample.before and sample.target not in _WRITTEN_KEYS
        if sample.status == 200 and is_read == reads and not sample.target.startswith(_NOT_IN_CONSUL + _LEFT_OUT):
            yield _of_sample(sample)


def _dns(form: str, type: int, type_name: str) -> Workload:
    """Queries over UDP. In the form of the name, C{{service}}, C{{node}} and C{{copy}} are numbers."""

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        def name(number: int) -> str:
            node = number % cluster.nodes
            return form.format(
                service=number % cluster.services,
                node=node,
                copy=number % cluster.copies,
                reverse=f"{node % 250 + 1}.{node // 250}.23.127",
                hex=f"{number:08x}",
            )

        queries = iter([dns_query(name(number), type) for number in numbers])

        async def ask() -> None:
            with cluster.dns_client() as exchange:
                for query in queries:
                    response = await asyncio.wait_for(exchange(query), DEADLINE_SECONDS)
                    if not int.from_bytes(response[6:8]):
                        raise RequestFailed(f"no answer to {query[12:]!r}")

        yield lambda: asyncio.gather(*(ask() for _ in range(CONNECTIONS)))

    shown = form.replace("{", "").replace("}", "").replace("svcservice", "NAME")
    return Workload(f"DNS {type_name} {shown}", prepare, only_reads=True)


def _watches(name: str, target: str, change: Callable[[Cluster, int, int], object]) -> Workload:
    """A change reaches one of many different blocking queries, which is then sent again."""

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        count = min(WATCHES, cluster.services)
        watches = await cluster.connect(cluster.client, cluster.token, count)
        writers = await cluster.connect(cluster.server, cluster.management)

        def wait(at: int) -> None:
            watches[at].send("GET", f"{target % at}&index={watches[at].index}")

        async def begin(api: Client, at: int) -> None:
            await api.request("PUT", "txn", [change(cluster, at, -1)])
            await watches[at].request("GET", target % at)
            wait(at)

        async def deliver(api: Client, number: int) -> None:
            await api.request("PUT", "txn", [change(cluster, number % count, number)])
            await watches[number % count].receive()
            wait(number % count)

        try:
            await run_all(writers, begin, range(count))
            await asyncio.sleep(1)
            yield lambda: run_all(writers, deliver, numbers)
        finally:
            for client in watches + writers:
                client.close()
            await asyncio.sleep(HALF_CLOSED_SECONDS_MAX)  # or the next round would pay for the end of these queries

    return Workload(name, prepare)


def _change_check(cluster: Cluster, service: int, number: int) -> object:
    return set_check(service * INSTANCES % cluster.nodes, f"svc{service}", "passing" if number < 0 else "warning")


def _change_key(cluster: Cluster, folder: int, number: int) -> object:
    return {"KV": {"Verb": "set", "Key": f"app/watched/{folder}/a", "Value": "eA==", "Flags": number + 1}}


async def _service_cycle(api: Client, number: int) -> None:
    name = f"web-job{number}"
    await api.request("PUT", "agent/service/register", {"Name": name, "Port": 80, "Check": {"TTL": "1m"}})
    await api.request("PUT", f"agent/check/pass/service:{name}")
    await api.request("PUT", f"agent/service/deregister/{name}")


def _watched_services(name: str, rules: str) -> Workload:
    """
    A service comes or goes while a token with these rules watches the list of services, as Prometheus does.

    The next change waits until the watcher has the new list. Otherwise a slower program would send fewer lists.
    """

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        (api,) = await cluster.connect(cluster.server, cluster.management, 1)
        policy = await api.json("PUT", "acl/policy", {"Name": f"watcher{numbers.start}", "Rules": rules})
        token = await api.json("PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})
        await asyncio.sleep(REPLICATION_SECONDS)
        (watcher,) = await cluster.connect(cluster.client, token["SecretID"], 1)
        watcher.accepts_gzip = True

        async def change(service: str, comes: bool) -> None:
            watcher.send("GET", f"catalog/services?stale&index={watcher.index}")
            if comes:
                registration = {"Node": "host0", "SkipNodeUpdate": True, "Service": {"Service": service}}
                await api.request("PUT", "catalog/register", registration)
            else:
                await api.request("PUT", "catalog/deregister", {"Node": "host0", "ServiceID": service})
            while (f'"{service}"'.encode() in await watcher.receive()) != comes:
                watcher.send("GET", f"catalog/services?stale&index={watcher.index}")

        async def run() -> None:
            for at in range(len(numbers)):
                await change(f"svc-job{numbers.start + at // 2}", comes=at % 2 == 0)

        with closing(api), closing(watcher):
            await watcher.request("GET", "catalog/services")
            yield run

    return Workload(name, prepare)


def _read_values(name: str, value: Callable[[Random], bytes]) -> Workload:
    """Read different values, so that none is compressed already."""

    @asynccontextmanager
    async def prepare(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
        await cluster.prepare(
            cluster.server, lambda api, n: api.request("PUT", f"kv/app/{n}", value(Random(n))), numbers
        )
        async with _measured(cluster, lambda api, n: api.request("GET", f"kv/app/{n}"), numbers) as run:
            yield run

    return Workload(name, prepare, 100)


def _text(random: Random) -> bytes:
    return b"".join(b"setting_%04d = %04d\n" % (number, random.randrange(10_000)) for number in range(1000))


async def _scrape(api: Client, number: int) -> None:
    api.accepts_gzip = True
    await api.request("GET", "agent/metrics?format=prometheus")


async def _token_cycle(api: Client, number: int) -> None:
    token = await api.json("PUT", "acl/token", {"Policies": [{"Name": "application"}]})
    await api.request("GET", "kv/app/0", token=token["SecretID"])
    await api.request("DELETE", f"acl/token/{token['AccessorID']}")


async def _session_cycle(api: Client, number: int) -> None:
    session = (await api.json("PUT", "session/create", {"TTL": "30s"}))["ID"]
    await api.request("PUT", f"kv/app/lock{number}?acquire={session}", "x")
    await api.request("PUT", f"session/renew/{session}")
    await api.request("PUT", f"kv/app/lock{number}?release={session}")
    await api.request("PUT", f"session/destroy/{session}")


@asynccontextmanager
async def _heartbeats(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    async def register(api: Client, number: int) -> None:
        await api.request("PUT", "agent/check/register", {"Name": f"beat{number}", "TTL": "24h"})
        await beat(api, number)

    async def beat(api: Client, number: int) -> None:
        await api.request("PUT", f"agent/check/pass/beat{number % 20}")

    await cluster.prepare(cluster.client, register, range(20))
    async with _measured(cluster, beat, numbers) as run:
        yield run


@asynccontextmanager
async def _template(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    query = {"Name": "near-", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.suffix}"}}
    (api,) = await cluster.connect(cluster.server, cluster.management, 1)
    with closing(api):
        id = (await api.json("POST", "query", query))["ID"]
        execute = "query/near-svc%d/execute"
        async with _measured(
            cluster, lambda api, n: api.request("GET", execute % (n % cluster.services)), numbers
        ) as run:
            yield run
        await api.request("DELETE", f"query/{id}")


def _far_read(cluster: Cluster, numbers: range) -> AbstractAsyncContextManager[Run]:
    return _measured(cluster, lambda api, n: api.request("GET", f"kv/app/{n % cluster.copies}?dc=dc2"), numbers)


@asynccontextmanager
async def _proxies(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    """Register a sidecar with three upstreams, and read its configuration up to the listeners."""
    writers: list[Writer] = []

    async def read_listeners(id: str) -> None:
        reader, writer = await cluster.open_connection(cluster.client, GRPC_PORT)
        writers.append(writer)
        sidecar = SidecarProtocol(cluster.client, id, cluster.token)
        sidecar.awaited = b"public_listener"
        writer.write(sidecar.data_to_send())
        while sidecar.awaited:
            sidecar.receive(await reader.read(1 << 16))
            writer.write(sidecar.data_to_send())

    async def configure(api: Client, number: int) -> None:
        names = [f"web{(number + step) % cluster.copies}" for step in range(3)]
        upstreams = [{"DestinationName": name, "LocalBindPort": 9000 + at} for at, name in enumerate(names)]
        proxy = {"DestinationServiceName": f"web-app{number}", "LocalServicePort": 80, "Upstreams": upstreams}
        body = {"Kind": "connect-proxy", "Name": f"web-sidecar{number}", "Port": 21000, "Proxy": proxy}
        await api.request("PUT", "agent/service/register", body)
        await asyncio.wait_for(read_listeners(f"web-sidecar{number}"), DEADLINE_SECONDS)

    async with _measured(cluster, configure, numbers) as run:
        yield run
    for writer in writers:
        writer.close()
    remove = "agent/service/deregister/web-sidecar%d"
    await cluster.prepare(cluster.client, lambda api, number: api.request("PUT", remove % number), numbers)


@asynccontextmanager
async def _sidecars(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    """Read the sidecars of a new service. Each has a check and three upstreams. They stay in the catalog."""
    upstreams = [{"DestinationName": f"svc{at}", "LocalBindPort": 9000 + at} for at in range(3)]

    async def register(api: Client, number: int) -> None:
        proxy = {"DestinationServiceName": f"svc-mesh{number}", "LocalServicePort": 80, "Upstreams": upstreams}
        service = {"Kind": "connect-proxy", "Service": f"svc-mesh{number}-proxy", "Port": 21000, "Proxy": proxy}
        operations = []
        for at in range(number * SIDECARS, (number + 1) * SIDECARS):
            node, id = at % cluster.nodes, f"sidecar{at}"
            registration = {"Node": f"host{node}", "SkipNodeUpdate": True, "Service": {**service, "ID": id}}
            await api.request("PUT", "catalog/register", registration)  # Consul's transactions drop upstreams
            operations.append(set_check(node, id))
        await api.request("PUT", "txn", operations)

    async def read(api: Client, number: int) -> None:
        if (await api.request("GET", f"health/connect/svc-mesh{number}?cached")).count(b'"Upstreams"') != SIDECARS:
            raise RequestFailed(f"sidecars of svc-mesh{number} are missing")

    await cluster.prepare(cluster.server, register, numbers)
    await asyncio.sleep(0.3)  # until the work of the registrations has ended
    async with _measured(cluster, read, numbers) as run:
        yield run


@asynccontextmanager
async def _idle(cluster: Cluster, numbers: range) -> AsyncIterator[Run]:
    await asyncio.sleep(1)
    yield lambda: asyncio.sleep(len(numbers))


def workloads() -> list[Workload]:
    """All workloads. Those that make the lists longer are the last."""
    return [
        Workload("one idle second", _idle, 3),
        *_of_samples(reads=True),
        _dns("svc{service}.service.consul", _A, "A"),
        _dns("svc{service}.service.dc1.consul", _SRV, "SRV"),
        _dns("prod.svc{service}.service.consul", _A, "A"),
        _dns("_svc{service}._tcp.service.consul", _SRV, "SRV"),
        _dns("host{node}.node.consul", _A, "A"),
        _dns("host{node}.node.consul", _TXT, "TXT"),
        _dns("web{copy}.query.consul", _A, "A"),
        _dns("web{copy}.connect.consul", _A, "A"),
        _dns("web{copy}.ingress.consul", _A, "A"),
        _dns("web{copy}.virtual.consul", _A, "A"),
        _dns("{hex}.addr.dc1.consul", _A, "A"),
        _dns("{reverse}.in-addr.arpa", _PTR, "PTR"),
        _dns("consul", _SOA, "SOA"),
        _dns("server2.node.dc2.consul", _A, "A"),
        Workload("read a key of another datacenter", _far_read, only_reads=True),
        # Right after its start, Consul can respond with "unsupported value: NaN". So keep this among the reads.
        _repeated("metrics at the server", lambda api, _: api.request("GET", "agent/metrics"), at_server=True)._replace(
            only_reads=True
        ),
        _repeated("metrics at the server, for Prometheus", _scrape, at_server=True),
        _repeated("a new leaf certificate", lambda api, n: api.request("GET", f"agent/connect/ca/leaf/web-new{n}")),
        _watches("a change reaches one of 1,000 health watches", "health/service/svc%d?passing", _change_check),
        _watches("a change reaches one of 1,000 key prefix watches", "kv/app/watched/%d/?recurse", _change_key),
        Workload("a TTL check's heartbeat", _heartbeats),
        Workload("execute a query template", _template),
        _repeated("register a service, pass its check, deregister it", _service_cycle),
        _repeated("create a token, use it once, delete it", _token_cycle)._replace(is_replicated=True),
        _repeated("session, acquire, renew, release, destroy", _session_cycle),
        Workload("the first configuration of a proxy", _proxies, 24),
        *_of_samples(reads=False),
        Workload(f"the first cached read of {SIDECARS} sidecars", _sidecars, 24),
        _watched_services("one change of a watched list of services", READ_CATALOG),
        _watched_services("one change of a watched list of services, partly hidden", READ_CATALOG + _HIDING_RULES),
        _read_values("read 20 kB of text", _text),
        _read_values("read 100 kB that do not compress", lambda random: random.randbytes(100_000)),
    ]
