"""Routing entries are added, changed and removed under steady traffic, and no request fails."""

import http.client
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from threading import Event
from typing import Any

from tests.mesh.harness import MeshTestCase

#: The kind of the entry for C{db}; its fields, or None to delete it; and a text that Envoy then gets (+) or loses (-).
Change = tuple[str, dict[str, Any] | None, str]

RESOLVER, SPLITTER, ROUTER = "service-resolver", "service-splitter", "service-router"
SUBSETS = {"all": {"OnlyPassing": True}, "none": {"Filter": "Service.Port == 1"}}


def failover(*services: str, subset: str = "") -> dict[str, Any]:
    """Return the fields of a resolver with these failover targets."""
    targets = [{"Service": name} for name in services]
    return {"Subsets": SUBSETS, "DefaultSubset": subset, "Failover": {"*": {"Targets": targets}}}


def split(weight: int) -> dict[str, Any]:
    """Return the fields of a splitter that gives C{new} this share."""
    return {"Splits": [{"Weight": weight, "Service": "new"}, {"Weight": 100 - weight}]}


def route(**destination: Any) -> dict[str, Any]:
    """Return the fields of a router for all requests."""
    return {"Routes": [{"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": destination}]}


RESOLVERS: list[Change] = [
    (RESOLVER, failover("absent"), "+svc/absent"),
    (RESOLVER, failover("new"), "-svc/absent"),
    (RESOLVER, None, "-failover-target~0"),
    # The failover is in use, and its only healthy target changes its position.
    (RESOLVER, failover("new", subset="none"), "+svc/new"),
    (RESOLVER, failover("absent", "new", subset="none"), "+svc/absent"),
    (RESOLVER, failover("new", "other", subset="none"), "-svc/absent"),
    (RESOLVER, {**failover("new", "other", subset="none"), "ConnectTimeout": "77s"}, '+"77s"'),
    (RESOLVER, {"Subsets": SUBSETS, "DefaultSubset": "all"}, "-svc/new"),
    (RESOLVER, {"Redirect": {"Service": "new"}}, "-all.db"),
    (RESOLVER, {"LoadBalancer": {"Policy": "random"}}, "-svc/new"),
    (RESOLVER, None, '-"RANDOM"'),
]
HTTP: list[Change] = [
    (SPLITTER, split(50), '+"weight": 5000'),
    (SPLITTER, split(100), '-"weight": 5000'),
    (SPLITTER, None, "-svc/new"),
    (ROUTER, route(Service="new"), "+svc/new"),
    (ROUTER, route(PrefixRewrite="/rewritten"), "-svc/new"),
    (ROUTER, None, "-/rewritten"),
]


def status_on(client: http.client.HTTPConnection) -> int:
    """Send a request on a connection that stays open."""
    client.request("GET", "/")
    with client.getresponse() as response:
        response.read()
        return response.status


class RoutingChangeTests(MeshTestCase):
    """C{db} and C{new} are healthy. C{web} calls C{db}."""

    def test_changes(self) -> None:
        """
        No request fails while resolvers, splitters and routers are written and deleted, with TCP or with HTTP, on new
        connections or on an open one.
        """
        cluster = self.cluster
        cluster.allow("*", "*")
        cluster.service("db")
        cluster.service("new")
        web = cluster.service("web", upstreams=["db"])
        self.envoy, upstream = web.envoy, web.upstreams["db"]
        for protocol, changes in (("tcp", RESOLVERS[:4]), ("http", RESOLVERS[4:] + HTTP)):
            cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": protocol})
            self.envoy.wait_for_config("route_config_name", present=protocol == "http")
            self.assertEventually(lambda: upstream.get().status, 200)
            with closing(http.client.HTTPConnection(*upstream)) as client:
                callers = [lambda: upstream.get().status, partial(status_on, client)]
                self.assertEqual(self.failures_during(changes, callers), {})

    def failures_during(self, changes: list[Change], callers: list[Callable[[], int]]) -> dict[str, object]:
        """Make each change under traffic, and return the results of those during which a request failed."""
        failures: dict[str, object] = {}
        for kind, fields, text in changes:
            with self.traffic(callers) as results:
                if fields is None:
                    self.cluster.delete(kind, "db")
                else:
                    self.cluster.write(Kind=kind, Name="db", **fields)
                self.envoy.wait_for_config(text[1:], present=text[0] == "+")
            if {*results} != {200}:
                failures[f"{kind} {fields}"] = Counter(results)
        return failures

    @contextmanager
    def traffic(self, callers: list[Callable[[], int]]) -> Iterator[list[object]]:
        """Send requests without a pause, and once more at the end. Yield their statuses or errors."""
        results: list[object] = []
        done = Event()

        def repeat(call: Callable[[], int]) -> None:
            is_last = False
            while not is_last:
                is_last = done.is_set()
                try:
                    results.append(call())
                except (OSError, http.client.HTTPException) as error:
                    results.append(repr(error))

        with ThreadPoolExecutor(len(callers)) as pool:
            running = pool.map(repeat, callers)
            try:
                yield results
            finally:
                done.set()
            list(running)
