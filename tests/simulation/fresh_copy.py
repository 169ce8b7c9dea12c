"""Responses that are computed from a fresh copy of the state, without any cache. They are what L{truth} expects."""

import dataclasses
import json
import re
from collections import deque
from copy import copy, deepcopy
from functools import cached_property
from io import BytesIO
from random import Random
from typing import NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred, fail, maybeDeferred
from twisted.python.failure import Failure

from txconsul.agent.listeners.dns import dns_settings
from txconsul.agent.listeners.http import http_settings
from txconsul.api.dns import message
from txconsul.api.dns.server import DNSServer
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import finish
from txconsul.door.dispatcher import Door
from txconsul.door.instance_selection import Selections
from txconsul.door.token_resolver import StateTokenResolver
from txconsul.errors import NoPathToDatacenter
from txconsul.language.dns_names import lower_name
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_server.request import Request
from txconsul.state.snapshot_restore import load
from txconsul.state.store import Store

FILTERED = "x-consul-results-filtered-by-acls"
#: Fields with the time, the mode, or what only one server knows.
_NOT_STATE = re.compile(
    rb'"(LastContact|ConsistencyLevel|ResolvedByAgent|Since|AtLeast|Now|Index|LastIndex)":\s*("[^"]*"|\w+)'
)


class Answer(NamedTuple):
    """What is compared of an HTTP or DNS response."""

    status: int
    content: object
    is_filtered: bool = False


def http_answer(target, status, body, is_filtered):
    """Of errors only the status counts. The order of instances does not if it is random, cached or streamed."""
    if re.search("health/.*(tag|node-meta)=.*(cached|index=)", target):
        is_filtered = False  # a subscription only knows whether any instance of the service is hidden
    if status != 200:
        return Answer(status, None)
    try:
        content = json.loads(_NOT_STATE.sub(rb'"\1":0', body).replace(b'"Meta":{}', b'"Meta":null'))  # as restored
    except ValueError:
        return Answer(status, body, is_filtered)
    if "/execute" in target:
        nodes = content["Nodes"]
        content["Nodes"] = len(nodes) if "limit=" in target else sorted(nodes, key=repr)
    elif re.search("near=|health/connect/", target) and ("cached" in target or "index=" in target):
        content = sorted(content, key=repr)
    return Answer(status, content, is_filtered)


def dns_answer(packet):
    """The records in any order, without the serial number."""
    response = message.decode(packet)
    records = {
        f"{section} {message.format_name(lower_name(record.name))} {record.type} {record.ttl} "
        + repr(record.data[:2] if record.type == message.SOA else record.data).lower()
        for section in ("answer", "authority", "additional")
        for record in getattr(response, section)
    }
    return Answer(response.rcode, sorted(records))


def _now(result, what="a response"):
    """The value of a result that must not wait."""
    if not isinstance(result, Deferred):
        return result
    results = []
    result.addBoth(results.append)
    assert results, f"{what} waits"
    if isinstance(results[0], Failure):
        results[0].raiseException()
    return results[0]


class _AtOnce:
    """Runs long reads without pauses."""

    def result(self, steps):
        return finish(steps)

    def queue(self, steps):
        return maybeDeferred(finish, steps)


class _LeadingConsensus:
    """A server's consensus, but its leadership needs no confirmation."""

    def __init__(self, consensus):
        self._consensus = consensus

    def __getattr__(self, name):
        return getattr(self._consensus, name)

    def has_newest_state(self):
        return True


class FreshCopy:
    """
    The state of a leader at one moment, restored from a snapshot into a new store.

    @ivar others: the copies of the datacenters that can be reached, by name.
    """

    def __init__(self, leader, primary=None):
        """@param primary: the copy that has the tokens, if it is another one."""
        self._agent = leader.agent
        self._snapshot = b"".join(self._agent.server.machine.freeze())
        self._failure_times = copy(self._agent.server.store.failure_times)  # these are not replicated
        self._failure_times._times = {**self._failure_times._times}
        self._history = history = copy(self._agent.server.machine.history)  # the store does not have it
        history.rows, history._waiting, history._begun = deepcopy(history.rows), history._waiting.copy(), None
        self._primary = primary or self
        self._apis = {}
        self._answers = {}
        self.others = {}

    @cached_property
    def store(self):
        """The copy itself."""
        store = Store()
        deque(load(store, BytesIO(self._snapshot)), maxlen=0)
        store.failure_times = self._failure_times
        return store

    @cached_property
    def _door(self):
        context = copy(self._agent.server.context)
        context.store, context.slices, context.metrics, context.rng = self.store, _AtOnce(), Metrics(), Random(0)
        context.agent = dataclasses.replace(self._agent.server.context.agent, cache=None)
        context.history = self._history
        context.budget = budget = Budget(0)
        context.selections = Selections(budget)
        context.consensus = _LeadingConsensus(context.consensus)
        context.forwarder, context.ask, context.other_datacenters = self, self.call, lambda: [*self.others]
        context.token_resolver = StateTokenResolver(
            self._primary.store,
            context.status.datacenter,
            context.own_name,
            context.leader.wall,
            default=False,
            is_leader=lambda: True,
            caught_up=lambda: True,
        )
        return Door(context, METHODS)

    def call(self, method, request, context):
        """Call a method."""
        return self._door.call(method, request, context)

    def send(self, where, method, request, context):
        """Call a method in another datacenter."""
        other = self.others.get(request.datacenter)
        return maybeDeferred(other.call, method, request, context) if other else fail(NoPathToDatacenter())

    def http(self, agent, method, target, body, token):
        """The response of an agent. @param target: it must not have options that wait."""
        key = (agent.name, method, target, body, token)
        if key not in self._answers:
            if agent.name not in self._apis:
                self._apis[agent.name] = APIDispatcher(
                    self, http_settings(agent.agent.reloading.current), ROUTES_WITH_ACL
                )
            request = Request(method.encode(), target.encode(), {b"x-consul-token": token.encode()}, "unix", body=body)
            response = _now(self._apis[agent.name](request), target)
            data = response.body if isinstance(response.body, bytes) else b"".join(map(_now, response.body))
            self._answers[key] = (response.status, data, FILTERED.encode() in response.head.lower())
        return self._answers[key]

    def dns(self, agent, network, packet, udp, token):
        """The response of an agent's DNS server, with its present settings."""
        settings = replace(dns_settings(agent.agent.reloading.current), use_cache=False)
        server = DNSServer(self, settings, network, Random(0), Random(0), lambda: 0.0, self._door.context.metrics)
        return _now(server.with_token(token).respond(packet, udp, "192.0.2.1"))
