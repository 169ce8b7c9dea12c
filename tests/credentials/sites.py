"""A cluster in memory in which one credential is replaced."""

from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.logger import LogLevel, formatEvent, globalLogPublisher

from simulation.agents_tls import openssl_time
from tests.agent.cluster.secured import ROOT, acl, ask
from txconsul.agent.lifecycle.parts import basic
from txconsul.door.dispatcher import Door
from txconsul.door.forwarding.to_server import CACHE_SOURCE
from txconsul.records.query import FromAgent
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

OLD, NEW = "aaaaaaaa-aaaa-4aaa-8aaa-aaaaaaaaaaaa", "bbbbbbbb-bbbb-4bbb-8bbb-bbbbbbbbbbbb"
HOST = "10.9.0.1"


class Site:
    """
    A server with the tokens L{OLD} and L{NEW}, and a second agent whose credential is replaced.

    @ivar agent: a client agent, or the server of a secondary datacenter.
    @ivar tokens: its C{acl.tokens}.
    @ivar host: the network of the programs that use the agent.
    @ivar secret: the token that should be in use now.
    @ivar token_file: a file from which these programs read their token; None if they have none.
    @ivar services: the definitions that the users want to have registered.
    @ivar calls: the token and the method of each call that begins in any agent, except in its cache.
    @ivar log: the warnings and errors of all agents.
    """

    def __init__(self, case, is_secondary, other_tokens):
        self.case, self.calls, self.log, self.services, self.token_file = case, [], [], [], None
        self.secret, self._waiting = OLD, {}
        self.folder = Path(case.mktemp()).absolute()
        self.folder.mkdir()
        self._record()
        keys = {
            "acl": acl(enable_token_replication=True),
            "primary_datacenter": "dc1",
            "kv_events": {"enabled": True},
            "performance": {"raft_multiplier": 1},
        }
        datacenters = ("dc1", "dc2") if is_secondary else ("dc1",)
        self.cluster = cluster = MemoryCluster(1, 0 if is_secondary else 1, datacenters=datacenters, configuration=keys)
        self.server, self.agent = cluster.agents.values()
        self.tokens = dict.fromkeys(other_tokens, ROOT)
        self.agent.configuration["acl"] = keys["acl"] | {"tokens": self.tokens}
        for agent in cluster.agents.values():
            agent.wall_offset = openssl_time() - 3600 - BEGAN_UTC - cluster.clock.now
        self.host = cluster.wire.host("programs", HOST)
        self.server.start()
        case.addCleanup(cluster.stop)
        cluster.until(lambda: self.server.leads)
        token = {"Policies": [{"Name": "global-management"}]}
        self.accessors = {
            secret: self.write("acl/token", token | {"SecretID": secret}).json()["AccessorID"] for secret in (OLD, NEW)
        }

    def _record(self):
        call = Door.call

        def record(door, method, request, context, *more, **options):
            # The cache refreshes a response for up to three days, also if nobody needs it any more.
            if context.source == CACHE_SOURCE or isinstance(context, FromAgent):
                return call(door, method, request, context, *more, **options)
            self.calls.append((context.token, method))
            result = call(door, method, request, context, *more, **options)
            if isinstance(result, Deferred):
                self._waiting[result] = context.token, method
                result.addBoth(forget, result)
            return result

        def forget(outcome, result):
            self._waiting.pop(result, None)
            return outcome

        def observe(event):
            if event["log_level"] >= LogLevel.warn:
                self.log.append(formatEvent(event))

        self.case.patch(Door, "call", record)
        globalLogPublisher.addObserver(observe)
        self.case.addCleanup(globalLogPublisher.removeObserver, observe)

    def persist_tokens(self):
        """Let the agent store its tokens. An agent in memory has no data directory, so it gets a real one for that."""
        token_file = basic.token_file
        self.case.patch(basic, "token_file", lambda _, persistent: token_file(str(self.folder), persistent))
        self.agent.configuration["acl"]["enable_token_persistence"] = True

    def start_agent(self):
        """Start the agent, and wait until it has joined."""
        self.agent.start()
        self.cluster.advance(4)

    def write(self, path, body=b"", *, at=None, secret=ROOT, method="PUT"):
        """Send a request that must succeed, by default to the server."""
        response = ask(at or self.server, method, path, body, secret)
        self.case.assertEqual(response.status, 200, response.text)
        return response

    def read(self, path, at=None):
        """Return the JSON at a path, by default of the server; None if the request fails."""
        response = ask(at or self.server, "GET", path)
        return response.json() if response.status == 200 else None

    def reload(self):
        """Reload the agent, and return the response."""
        return self.write("agent/reload", at=self.agent)

    def forget_finished_calls(self):
        """Keep only those C{calls} that still wait for their response."""
        self.calls[:] = self._waiting.values()

    def methods_with(self, secret):
        """Return the methods of the C{calls} with a token."""
        return {method for token, method in self.calls if token == secret}
