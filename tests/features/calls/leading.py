"""The record of calls at a leader without a cluster. Each instance has a node and an agent of its own."""

import json
from types import SimpleNamespace

from twisted.internet.defer import maybeDeferred
from twisted.python.failure import Failure

from tests.api.methods.serving import Served
from tests.features.calls.observing import uri
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.features.calls.record import CallRecord
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.codec.json import encode, from_json
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.call_constants import REPORT_SECONDS
from txconsul.records.mesh.calls import CallRehearsal, CallReport, ObservedCallsRequest, SeenCall, WatchedInstance
from txconsul.records.operator.autopilot import SystemMetadataRequest


class CallLeader:
    """
    The leaders of one datacenter, one after the other.

    @ivar reporting: for each instance that reports, since when it does, and whether its agent allows by default.
    @ivar older_servers: the servers of earlier releases, as C{name.datacenter}.
    """

    def __init__(self, datacenter="dc1", datacenters=(), *, allows=False):
        self.served = served = Served()
        self.store = served.store
        self.allows = allows
        self.reporting = {}
        self.older_servers = []
        served.context.status = served.context.status._replace(datacenter=datacenter)
        served.context.authority = SimpleNamespace(other_datacenters=lambda: datacenters)
        served.leader.servers_before = lambda release: self.older_servers
        self.record = CallRecord(served.context)
        self.record.startService()

    def elect(self, meanwhile=lambda: None):
        """Replace the leader at once, so that it can store nothing more."""
        self.record.stopService()
        meanwhile()
        self.served.leader.first_index = self.served.consensus.applied_index
        self.record = CallRecord(self.served.context)
        self.record.startService()
        self._report_all()

    def result(self, work):
        """Return the result of a coroutine or a Deferred, or raise its error."""
        results = []
        maybeDeferred(lambda: work).addBoth(results.append)
        while not results:
            self.served.clock.advance(0.001)
        if isinstance(results[0], Failure):
            results[0].raiseException()
        return results[0]

    def wait(self, seconds):
        """Let time pass, while the instances report."""
        for start in range(0, seconds, REPORT_SECONDS):
            self.served.clock.pump([0, 0.5, min(REPORT_SECONDS, seconds - start) - 0.5])
            self._report_all()

    # ---- the state ----

    def write(self, kind, name, **fields):
        """Write a config entry."""
        entry = entry_from({"Kind": kind, "Name": name, **fields})
        self.result(self.served.call("ConfigEntry.Apply", ConfigEntryRequest(entry=entry)))

    def allow(self, destination, *sources):
        """Replace the intentions of a destination."""
        self.write("service-intentions", destination, Sources=[{"Name": one, "Action": "allow"} for one in sources])

    def register(self, name, mode=None):
        """Register an instance that does not report. @param mode: that of its sidecar; None for a native service."""
        service = {"Service": name, "Connect": {"Native": True}}
        if mode is not None:
            proxy = {"DestinationServiceName": name, "Mode": mode}
            service = {"Service": f"{name}-proxy", "Kind": "connect-proxy", "Proxy": proxy}
        checks = [{"CheckID": "serfHealth", "Name": "agent", "Status": "passing"}]
        fields = {"Node": name, "Address": "10.0.0.1", "Service": {"ID": name, "Port": 80, **service}, "Checks": checks}
        self.result(self.served.call("Catalog.Register", from_json(RegisterRequest, fields)))

    def serve(self, *names, mode=None, allows=False):
        """Register instances that report."""
        for name in names:
            self.register(name, mode)
            self.reporting[name] = self.served.clock.seconds(), allows
            self.call(name)

    def end(self, name):
        """Remove an instance."""
        self.reporting.pop(name, None)
        self.result(self.served.call("Catalog.Deregister", DeregisterRequest(node=name)))

    def writes(self):
        """Return the entries that the record has added to the log."""
        requests = (request for _, request in self.served.consensus.proposed)
        return [one.entry for one in requests if isinstance(one, SystemMetadataRequest)]

    # ---- the record ----

    def call(self, name, *callers, datacenter="dc1", allowed=True):
        """Send the report of an instance's agent."""
        since, allows = self.reporting[name]
        place = {"instance": name, "destination": name}
        watched = WatchedInstance(**place, seconds=self.served.clock.seconds() - since)
        calls = tuple(SeenCall(**place, caller_uri=uri(one, datacenter), allowed=allowed, count=1) for one in callers)
        self.result(self.record.take(CallReport(node=name, denies=not allows, watched=(watched,), calls=calls)))

    def _report_all(self):
        for name in self.reporting:
            self.call(name)

    def page(self, rehearsal=None, token=ALLOW_ALL, **fields):
        """Return a page as the HTTP API gives it."""
        request = ObservedCallsRequest(rehearsal=rehearsal and from_json(CallRehearsal, rehearsal), **fields)
        return json.loads(encode(self.result(self.record.page(request, token, self.allows))))
