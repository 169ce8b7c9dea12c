"""A service with three instances in C{dc1}, and a caller for each way to it."""

import logging
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, NamedTuple

import httpx
import requests
from twisted.names import dns

from tests import ROOT
from tests.mesh.harness import Address, Cluster, new_address
from tests.mesh.harness.messages import APPLICATION
from tests.mesh.peering_steps import export
from tests.mesh.traffic_model import NOBODY, STANDBY, VERSIONS, Shares, Situation, TrafficRules, without_sidecar
from tests.real.process import COMMAND
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.web.httpx import ConsulTransport
from txconsul.client.web.requests import ConsulAdapter

#: The same three instances as a service outside the mesh.
_OUTSIDE = "outside"
#: For each Envoy. Labelling the statistics of new clusters would take most of its time.
_PROXY = {"Config": {"envoy_stats_config_json": '{"use_all_default_tags": false}'}}
_QUERY = {"DestinationType": "prepared_query", "DestinationName": "any"}

#: docs/mesh/traffic.md; also "Routing" in docs/mesh/python.md
_ROUTED = TrafficRules(warnings=True, weights=True, entries=True, sidecars=True)
#: "Terminating gateway" in docs/mesh/gateways.md
_TERMINATED = _ROUTED._replace(sidecars=False, terminating=True)
#: "Built-in proxy" in docs/mesh/index.md, and "Call" in docs/mesh/python.md
_UNROUTED = TrafficRules(sidecars=True)
_ROUTED_BY_ENTRIES = _UNROUTED._replace(entries=True, routes_by_entries=True)
#: docs/web-applications.md, and "Connect to a service" in docs/client.md
_PASSING = TrafficRules()
#: docs/dns.md and docs/queries.md
_LISTED = TrafficRules(warnings=True)

#: Counts who responds to a number of requests. It may stop at the first one who has no share.
Sampler = Callable[[int, Shares], Counter[str]]


class Way(NamedTuple):
    """
    One way to the service.

    @ivar protocols: those of the service with which it is tried.
    """

    rules: TrafficRules
    sample: Sampler
    protocols: tuple[str, ...] = ("tcp",)


def _sending(request: Callable[[], str]) -> Sampler:
    """Return a function that takes a sample of requests. @param request: returns the name of who has responded."""

    def sample(size: int, expected: Shares) -> Counter[str]:
        responders: Counter[str] = Counter()
        while responders.total() < size and responders.keys() <= expected.keys():
            name = ""
            with suppress(OSError, httpx.TransportError):
                name = request()
            responders[name or NOBODY] += 1
        return responders

    return sample


def _through(address: Address) -> Sampler:
    return _sending(lambda: address.get("/", {"host": "db.example"}).application)


class ServiceWays:
    """
    The service C{db}, its standby, and their callers, which all go on while the situation changes.

    @ivar ways: by their descriptions.
    @ivar polling_ways: those that take up to ten seconds to see a change.
    """

    def __init__(self, home: Cluster, secondary: Cluster, peer: Cluster, first: Situation, exits: ExitStack) -> None:
        """@param exits: gets what must be undone after the test."""
        self._home, self._secondary, self._peer, self._exits = home, secondary, peer, exits
        self.ways: dict[str, Way] = {}
        self.polling_ways: dict[str, Way] = {}
        self._written: dict[tuple[str, str], Mapping[str, Any] | None] = {}
        self._weights: dict[str, tuple[int, int]] = {}
        home.peer_with(peer)
        sources = [{"Name": "*", "Action": "allow"}, {"Name": "web", "Peer": peer.datacenter, "Action": "allow"}]
        home.write(Kind="service-intentions", Name="*", Sources=sources)
        self._start_instances()
        self.arrange(first)
        self._create_queries()
        self._start_python_callers()
        self._start_envoys()
        self._add_lookups()

    # ---- the service ----

    def _start_instances(self) -> None:
        home = self._home
        self._standby = home.service(STANDBY, proxy=_PROXY)
        self._names_by_host = {self._standby.application.address.host: STANDBY}
        self._definitions = {}
        for name, version in VERSIONS.items():
            service = home.service("db", ID=name, Meta={"version": version}, proxy=_PROXY)
            direct = home.application(without_sidecar(name))
            self._names_by_host |= {direct.address.host: direct.name, service.address.host: name}
            fields = {**direct.address.fields(), "Meta": {"version": version}, "Check": {"TTL": "1h"}}
            service.definition["Connect"]["SidecarService"]["Check"] = {"AliasService": name}
            self._definitions[name] = {**service.definition, **fields}
            self._definitions[f"{_OUTSIDE}-{name}"] = {**fields, "Name": _OUTSIDE, "ID": f"{_OUTSIDE}-{name}"}

    def arrange(self, situation: Situation) -> None:
        """Change the config entries, and then the instances. The callers see that a little later."""
        links = [{"Name": name} for name in ((_OUTSIDE, "db") if situation.is_linked else (_OUTSIDE,))]
        self._write("terminating-gateway", "terminating-gateway", {"Services": links})
        for name in ("db", _OUTSIDE):
            if not situation.splits:
                self._write("service-splitter", name, None)
            self._write("service-resolver", name, situation.resolver or None)
            if situation.splits:
                self._write("service-splitter", name, {"Splits": situation.splits})
        for name, state, weights in zip(VERSIONS, situation.states.split(), situation.weights, strict=True):
            for id in (name, f"{_OUTSIDE}-{name}"):
                self._set_instance(id, state, weights)

    def _set_instance(self, id: str, state: str, weights: tuple[int, int]) -> None:
        call, definition = self._home.agent.call, self._definitions[id]
        if self._weights.get(id) != weights:
            self._weights[id] = weights
            definition["Weights"] = {"Passing": weights[0], "Warning": weights[1]}
            if "Connect" in definition:
                definition["Connect"]["SidecarService"]["Weights"] = definition["Weights"]
            call("PUT", "/v1/agent/service/register?replace-existing-checks", definition)
        is_maintained = state == "maintenance"
        call("PUT", f"/v1/agent/check/update/service:{id}", {"Status": "passing" if is_maintained else state})
        call("PUT", f"/v1/agent/service/maintenance/{id}?enable={str(is_maintained).lower()}")

    def _write(self, kind: str, name: str, fields: Mapping[str, Any] | None) -> None:
        """Write an entry, or delete it for None, unless that would change nothing."""
        if self._written.get((kind, name)) != fields:
            self._written[kind, name] = fields
            if fields is None:
                self._home.delete(kind, name)
            else:
                self._home.write(Kind=kind, Name=name, **fields)

    def set_protocol(self, protocol: str) -> None:
        """Change the protocol of all services, and of the gateways' listeners."""
        for kind, name in (("ingress-gateway", "ingress-gateway"), ("tcp-route", "db"), ("http-route", "db")):
            self._write(kind, name, None)
        self._write("proxy-defaults", "global", {"Config": {"protocol": protocol}})
        services, parents = [{"Name": "db"}], [{"Name": "api-gateway", "SectionName": protocol}]
        hosts = {"Hosts": ["db.example"]} if protocol == "http" else {}
        listener = {"Port": self._ingress.port, "Protocol": protocol, "Services": [{"Name": "db", **hosts}]}
        self._write("ingress-gateway", "ingress-gateway", {"Listeners": [listener]})
        listener = {"Name": protocol, "Port": self._api.port, "Protocol": protocol}
        self._write("api-gateway", "api-gateway", {"Listeners": [listener]})
        route = {"Rules": [{"Services": services}]} if protocol == "http" else {"Services": services}
        self._write(f"{protocol}-route", "db", {"Parents": parents, **route})

    def _create_queries(self) -> None:
        """Create the prepared queries. One fails over to C{dc2}, where the standby is registered as C{db}."""
        host, port = self._standby.application.address
        node = {"Node": STANDBY, "Address": host, "Service": {"Service": "db", "Port": port}}
        self._secondary.agent.call("PUT", "/v1/catalog/register", node)
        failover = {"Failover": {"Datacenters": [self._secondary.datacenter]}}
        for name, fields in (("any", {}), ("passing", {"OnlyPassing": True}), ("failover", failover)):
            self._home.agent.call("POST", "/v1/query", {"Name": name, "Service": {"Service": "db", **fields}})

    # ---- the callers ----

    def _start_envoys(self) -> None:
        home, secondary, both = self._home, self._secondary, ("tcp", "http")
        for cluster, kind in ((home, "terminating-gateway"), (home, "mesh-gateway"), (secondary, "mesh-gateway")):
            cluster.gateway(kind, Proxy=_PROXY)
        self._ingress, self._api = (
            home.gateway(kind, Proxy=_PROXY).address for kind in ("ingress-gateway", "api-gateway")
        )
        export(home, self._peer, "db")
        near = home.service("web", upstreams=["db", _OUTSIDE, _QUERY], proxy=_PROXY).upstreams

        def sidecar(cluster: Cluster, id: str, target: Mapping[str, Any]) -> Address:
            return cluster.service("web", ID=id, upstreams=[target], proxy=_PROXY).upstreams["db"]

        far = {"DestinationName": "db", "Datacenter": home.datacenter}
        gateways = {**far, "MeshGateway": {"Mode": "local"}}
        imported = {"DestinationName": "db", "DestinationPeer": home.datacenter}
        for name, rules, address, protocols in (
            ("a sidecar", _ROUTED, near["db"], both),
            ("an ingress gateway", _ROUTED, self._ingress, both),
            ("an API gateway", _ROUTED, self._api, both),
            ("a terminating gateway", _TERMINATED, near[_OUTSIDE], both),
            ("a sidecar in another datacenter", _ROUTED, sidecar(secondary, "direct", far), both),
            ("a sidecar of a peer", _ROUTED, sidecar(self._peer, "web", imported), both),
            # These choose an instance for each connection, which a sidecar keeps open with HTTP.
            ("mesh gateways", _ROUTED, sidecar(secondary, "local", gateways), ("tcp",)),
        ):
            self.ways[name] = Way(rules, _through(address), protocols)
        rules = _ROUTED._replace(entries=False)
        self.polling_ways["a sidecar with a prepared query"] = Way(rules, _through(near["any"]))

    def _start_python_callers(self) -> None:
        home, token = self._home, self._home.token("shop")
        environment = {**home.agent.environment(token), "PYTHONPATH": str(ROOT)}
        ports = home.service("shop", upstreams=["db", _QUERY], envoy=False).upstreams
        home.start_program("proxy", *COMMAND, "connect", "proxy", "-sidecar-for=shop", env=environment)
        self.ways["the built-in proxy"] = Way(_ROUTED_BY_ENTRIES, _through(ports["db"]))
        rules = _LISTED._replace(sidecars=True)
        self.ways["the built-in proxy with a prepared query"] = Way(rules, _through(ports["any"]))

        arguments = []
        for description, rules, protocols in (
            ("consul:db", _PASSING, ("tcp",)),
            ("mesh:db:source=shop", _ROUTED_BY_ENTRIES, ("tcp",)),
            ("mesh:db:source=shop:routing=false", _UNROUTED, ("tcp",)),
            ("mesh:db:source=shop:routing=true", _ROUTED, ("tcp", "http")),
            ("mesh:db:source=shop:routing=true:consistency=stale", _ROUTED, ("tcp",)),
        ):
            address = new_address()
            arguments.append(f"{address}={description}")
            self.ways[description] = Way(rules, _through(address), protocols)
        program = str(ROOT / "tests/mesh/endpoint_caller.py")
        home.start_program("endpoints", sys.executable, "-P", program, *arguments, env=environment)

        make_client = partial(Client, str(home.agent.http), token=token, environment={})
        routing = {"source": "shop", "routing": True}
        for make_session, options, rules, protocol in (
            (_httpx, {}, _PASSING, "tcp"),
            (_httpx, {"source": "shop"}, _ROUTED_BY_ENTRIES, "tcp"),
            (_requests, {"source": "shop"}, _ROUTED_BY_ENTRIES, "http"),
            (_requests, {"source": "shop", "routing": False}, _UNROUTED, "tcp"),
            (_httpx, routing, _ROUTED, "tcp"),
            (_requests, routing, _ROUTED, "http"),
        ):
            session = self._exits.enter_context(make_session(make_client=make_client, **options))
            name = f"{make_session.__name__[1:]} with {options}"
            self.ways[name] = Way(rules, _sending(partial(_responder, session)), (protocol,))
        logger, handler = logging.getLogger("txconsul"), logging.NullHandler()  # they warn of ignored entries
        logger.addHandler(handler)
        self._exits.callback(logger.removeHandler, handler)

    def _add_lookups(self) -> None:
        home = self._home
        for cluster in (home, self._secondary, self._peer):
            cluster.agent.call("PUT", "/v1/agent/token/dns", {"Token": cluster.token("web")})
            self._exits.callback(cluster.agent.call, "PUT", "/v1/agent/token/dns", {"Token": ""})
        for cluster, name, rules in (
            (home, "db.service", _LISTED),
            (home, "db.connect", _LISTED._replace(sidecars=True)),
            (self._secondary, f"db.service.{home.datacenter}", _LISTED),
            (self._peer, f"db.service.{home.datacenter}.peer", _LISTED),
            (home, "any.query", _LISTED),
            (home, "passing.query", _PASSING),
            (home, "failover.query", _LISTED._replace(fallback=True)),
        ):
            self.ways[f"DNS for {name}"] = Way(rules, partial(self._look_up, cluster, f"{name}.consul"))

    def _look_up(self, cluster: Cluster, name: str, size: int, expected: Shares) -> Counter[str]:
        """Return the instances in an agent's A records."""
        query, response = dns.Message(), dns.Message()
        query.addQuery(name.encode(), dns.A)
        data = query.toStr()
        with Address(cluster.agent.host, 8600).connect() as connection, connection.makefile("rb") as reader:
            connection.sendall(len(data).to_bytes(2) + data)
            response.fromStr(reader.read(int.from_bytes(reader.read(2))))
        hosts = [record.payload.dottedQuad() for record in response.answers]
        return Counter([self._names_by_host.get(host, host) for host in hosts] or [NOBODY])


def _httpx(**options: Any) -> httpx.Client:
    return httpx.Client(transport=ConsulTransport(**options))


def _requests(**options: Any) -> requests.Session:
    session = requests.Session()
    session.mount("http://", ConsulAdapter(**options))
    return session


def _responder(http: httpx.Client | requests.Session) -> str:
    return http.get("http://db.service.consul/", timeout=DEADLINE_SECONDS).headers.get(APPLICATION, "")
