"""The long-lived users of credentials."""

from base64 import b64encode
from random import Random
from types import SimpleNamespace

from twisted.internet.error import ConnectError
from twisted.internet.protocol import DatagramProtocol
from twisted.names import dns

from simulation.agents_tls import openssl_time
from tests.agent.cluster.secured import ROOT, ask
from tests.client.mesh_programs import Capitals, Greeter, Keeping, Recorder
from tests.credentials.sites import HOST
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.cli.proxy.settings import BuiltinProxySettings, UpstreamPort
from txconsul.client import Client, MeshClientEndpoint, MeshServerEndpoint
from txconsul.net.http_client.agent_settings import ClientSettings


class User:
    """
    Something that uses a credential for a long time. The test changes its data in numbered rounds.

    @cvar seconds: within which it must have a change.
    @ivar failures: its requests that have failed.
    """

    seconds = 5

    def __init__(self, site):
        """Configure the agent, which has not started yet."""
        self.site, self.failures = site, []

    def start(self):
        """Begin to use the agent."""

    def request(self):
        """Send a new request, if this user sends short ones."""

    def change(self, number):
        """Change the data that this user follows."""

    def has(self, number):
        """Return whether the change has arrived."""
        raise NotImplementedError()


# ---- programs that read ----


class KeyEvents(User):
    """A stream of key events."""

    def start(self):
        site = self.site
        self.stream = site.cluster.result(site.host.connect(f"tcp:{site.agent.address}:8500", Keeping(Recorder)))
        self.stream.transport.write(
            b"GET /v1/txconsul/kv/events?prefix=events/ HTTP/1.1\r\n"
            b"Host: localhost\r\nAccept: text/event-stream\r\n\r\n"
        )

    def change(self, number):
        self.site.write(f"kv/events/{number}")

    def has(self, number):
        return b'"events/%d"' % number in self.stream.heard


class Requests(User):
    """A program that reads a key again and again."""

    def start(self):
        self.change(0)

    def request(self):
        self.response = self.site.agent.ask("GET", "/v1/kv/polled?raw")
        if self.response.status != 200:
            self.failures.append(f"{self.response.status} {self.response.text}")

    def change(self, number):
        self.site.write("kv/polled", str(number))

    def has(self, number):
        return self.response.text == str(number)


class BlockingQuery(User):
    """A program that waits for changes of a key, and repeats its query. A query keeps its token while it waits."""

    value = None

    def start(self):
        self.change(0)
        self.site.case.addCleanup(lambda: self._waiting.cancel())
        self._ask(0)

    def _ask(self, index):
        self._waiting = self.site.agent.request("GET", f"/v1/kv/blocking?index={index}&wait=800ms")
        self._waiting.addCallbacks(self._on_response, lambda reason: self.failures.append(reason.getErrorMessage()))

    def _on_response(self, response):
        if response.status == 200:
            (entry,) = response.json()
            self.value = entry["Flags"]
            self._ask(entry["ModifyIndex"])
        else:
            self.failures.append(f"{response.status} {response.text}")
            self._waiting = self.site.cluster.clock.callLater(1, self._ask, 0)

    def change(self, number):
        self.site.write(f"kv/blocking?flags={number}")

    def has(self, number):
        return self.value == number


class _Hook(Recorder):
    def dataReceived(self, data):
        super().dataReceived(data)
        if self.heard.endswith(b"}\n"):
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            self.transport.loseConnection()


class Watch(User):
    """A watch in the agent's configuration."""

    def __init__(self, site):
        super().__init__(site)
        self._hooks = Keeping(_Hook)
        site.cluster.result(site.host.listen("tcp:80", self._hooks))
        self.change(0)
        handler = {"handler_type": "http", "http_handler_config": {"path": f"http://{HOST}/"}}
        site.agent.configuration["watches"] = [{"type": "key", "key": "watched", **handler}]

    def change(self, number):
        self.site.write("kv/watched", f"round {number}")

    def has(self, number):
        return any(b64encode(b"round %d" % number) in hook.heard for hook in self._hooks.made)


class DNS(User, DatagramProtocol):
    """A resolver. The agent keeps its answer cached while it watches the instances."""

    addresses = ()

    def start(self):
        self.change(0)
        self.site.cluster.result(self.site.host.datagrams("udp:0:interface=0.0.0.0", self))

    def request(self):
        message = dns.Message(id=1)
        message.addQuery(b"named.service.consul", dns.A)
        self.transport.write(message.toStr(), (self.site.agent.address, 8600))
        self.site.cluster.advance(0.1)

    def datagramReceived(self, datagram, address):
        message = dns.Message()
        message.fromStr(datagram)
        self.addresses = [answer.payload.dottedQuad() for answer in message.answers]
        if not self.addresses:
            self.failures.append(f"no address, code {message.rCode}")

    def change(self, number):
        node = {"Node": "named", "Address": f"10.8.0.{number}", "Service": {"Service": "named"}}
        self.site.write("catalog/register", node)

    def has(self, number):
        self.request()
        return self.addresses == [f"10.8.0.{number}"]


class Recovery(User):
    """An operator's script that reads the agent's state with the token that the agent should have now."""

    def request(self):
        response = ask(self.site.agent, "GET", "agent/metrics", secret=self.site.secret)
        if response.status != 200:
            self.failures.append(f"{response.status} {response.text}")

    def has(self, number):
        """Return whether the agent refuses the other token."""
        others = self.site.accessors.keys() - {self.site.secret}
        return all(ask(self.site.agent, "GET", "agent/metrics", secret=other).status == 403 for other in others)


# ---- the mesh ----


class _Caller(User):
    """Calls a service in the mesh again and again, and keeps its first connection open."""

    def __init__(self, site):
        super().__init__(site)
        self.name, self._held = type(self).__name__.lower(), None
        site.write(
            "config", {"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "web", "Action": "allow"}]}
        )

    def client(self, token=None):
        site = self.site
        environment = {"CONSUL_HTTP_TOKEN_FILE": str(site.token_file)} if site.token_file and not token else {}
        return Client(f"{site.agent.address}:8500", token=token, network=site.host, environment=environment, idle_max=0)

    def serve(self, token=None):
        site, number = self.site, self.port
        plain = SimpleNamespace(listen=lambda factory: site.host.listen(f"tcp:{number}:interface={HOST}", factory))
        port = site.cluster.result(MeshServerEndpoint(self.client(token), self.name, plain).listen(Keeping(Capitals)))
        site.case.addCleanup(lambda: site.cluster.result(port.stopListening()))
        site.cluster.advance(4)

    def call(self):
        """Open a connection, and return its protocol after the response."""
        caller = self.site.cluster.result(self.connect(Keeping(Greeter)))
        self.site.cluster.until(lambda: caller.heard or caller.is_lost, 30)
        return caller

    def request(self):
        try:
            caller = self.call()
        except (ConnectError, TimeoutError) as error:
            self.failures.append(str(error))
            return
        if caller.heard != b"HELLO":
            self.failures.append("a connection was closed without a response")
        if self._held is None:
            self._held = caller
        else:
            caller.transport.loseConnection()

    def has(self, number):
        """Return whether the first connection is still open."""
        return not self._held.is_lost


class Programs(_Caller):
    """A Python server and its caller, which both use the credential."""

    port = 8443

    def start(self):
        self.serve()
        self.connect = MeshClientEndpoint(self.client(), self.name, source="web").connect


class Proxy(_Caller):
    """A built-in proxy with an upstream."""

    port = 8444

    def start(self):
        site, file = self.site, self.site.token_file
        self.serve(ROOT)
        host = site.cluster.wire.host("proxy", "10.9.0.2")
        token = {"token": file.read_text(), "token_file": str(file)} if file else {}
        agent = ProxyAgent(host, ClientSettings(f"{site.agent.address}:8500", **token))
        settings = BuiltinProxySettings("web", None, (UpstreamPort(self.name, 9000),))
        proxy = BuiltinProxy(agent, Random(1), openssl_time, settings=settings)
        proxy.startService()
        site.case.addCleanup(lambda: site.cluster.result(proxy.stopService()))
        site.cluster.advance(3)
        self.connect = lambda factory: host.connect("tcp:127.0.0.1:9000", factory)


# ---- anti-entropy ----


def _status(number):
    return ("passing", "warning")[number % 2]


class Node(User):
    """The agent's registration of its node."""

    seconds = 130

    def change(self, number):
        node = {"Node": self.site.agent.name, "Address": self.site.agent.address, "NodeMeta": {"foreign": "1"}}
        self.site.write("catalog/register", node)

    def has(self, number):
        self.site.cluster.advance(5)  # fewer requests during the long wait
        return not self.site.read("catalog/nodes?node-meta=foreign:1")


class Instance(User):
    """An instance whose check changes."""

    def __init__(self, site):
        super().__init__(site)
        site.services.append({"name": "checked", "check": {"ttl": "1h"}})

    def change(self, number):
        self.site.write("agent/check/update/service:checked", {"Status": _status(number)}, at=self.site.agent)

    def has(self, number):
        return [check["Status"] for check in self.site.read("health/checks/checked")] == [_status(number)]


class InstanceWithoutToken(User):
    """An instance that a program has registered without a token. The agent has stored the default token for it."""

    def start(self):
        service = {"Name": "tokenless", "Check": {"TTL": "1h"}}
        self.site.write("agent/service/register", service, at=self.site.agent, secret="")

    def change(self, number):
        self.site.write("agent/check/update/service:tokenless", {"Status": _status(number)}, at=self.site.agent)

    def has(self, number):
        return [check["Status"] for check in self.site.read("health/checks/tokenless")] == [_status(number)]


class AliasCheck(User):
    """A check that follows an instance at another node."""

    def __init__(self, site):
        super().__init__(site)
        site.services.append({"name": "alias", "check": {"alias_node": "target", "alias_service": "target"}})
        self.change(0)

    def change(self, number):
        check = {"CheckID": "target", "Name": "target", "ServiceID": "target", "Status": _status(number)}
        node = {"Node": "target", "Address": "10.7.0.1", "Service": {"Service": "target"}, "Check": check}
        self.site.write("catalog/register", node)

    def has(self, number):
        return [check["Status"] for check in self.site.read("health/checks/alias")] == [_status(number)]


class SidecarDefaults(User):
    """A sidecar's registration, into which the agent merges C{proxy-defaults}."""

    def __init__(self, site):
        super().__init__(site)
        site.services.append({"name": "meshed", "port": 80, "connect": {"sidecar_service": {}}})

    def change(self, number):
        self.site.write("config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"round": number}})

    def has(self, number):
        proxy = self.site.read("agent/service/meshed-sidecar-proxy", self.site.agent)["Proxy"]
        return proxy.get("Config", {}).get("round") == number


class ExternalCheck(User):
    """A check of a node without an agent, whose result the agent writes."""

    seconds = 15

    def __init__(self, site):
        super().__init__(site)
        site.agent.configuration["external_checks"] = {"enabled": True, "allowed_cidrs": [f"{HOST}/32"]}
        site.cluster.result(site.host.listen("tcp:81", Keeping(Recorder)))

    def change(self, number):
        definition = {"TCP": f"{HOST}:81", "Interval": "5s"}
        check = {"CheckID": f"tcp{number}", "Name": "tcp", "Status": "critical", "Definition": definition}
        node = {"Node": "external", "Address": HOST, "NodeMeta": {"external-node": "true"}, "Check": check}
        self.site.write("catalog/register", node)

    def has(self, number):
        checks = self.site.read("health/node/external")
        return {check["CheckID"]: check["Status"] for check in checks}[f"tcp{number}"] == "passing"


# ---- replication ----


class _Replication(User):
    seconds = 10

    def has(self, number):
        return self.site.read(self.path.format(number), self.site.agent) is not None


class ACLReplication(_Replication):
    """The replication of policies, roles and tokens."""

    path = "acl/token/cccccccc-cccc-4ccc-8ccc-{:012}"

    def change(self, number):
        self.site.write("acl/token", {"AccessorID": self.path.format(number).removeprefix("acl/token/")})


class EntryReplication(_Replication):
    """The replication of config entries."""

    path = "config/service-defaults/round{}"

    def change(self, number):
        self.site.write("config", {"Kind": "service-defaults", "Name": f"round{number}"})


class KeyReplication(_Replication):
    """The replication of keys."""

    path = "kv/copied/{}"

    def __init__(self, site):
        super().__init__(site)
        site.agent.configuration["kv_replication"] = [{"prefix": "copied/", "source_datacenter": "dc1"}]

    def change(self, number):
        self.site.write(self.path.format(number))
