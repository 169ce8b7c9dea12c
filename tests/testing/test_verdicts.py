"""Contracts and agents agree: both accept each right plugin, and both refuse each wrong one."""

from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from cryptography import x509
from OpenSSL import crypto
from twisted.internet import reactor
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.reporter import TestResult
from twisted.trial.runner import TestLoader
from twisted.trial.unittest import SynchronousTestCase, TestCase
from twisted.web.resource import Resource
from twisted.web.server import Site

from tests import slow
from tests.providers.sample_plugins import ListFactory, PasswordFactory, crash, hang, returning
from tests.real.process import own_address
from tests.testing import small_plugins as small
from tests.waiting import DEADLINE_SECONDS
from txconsul import make_agent
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_client.client import request
from txconsul.storage.backend import StoreContext
from txconsul.storage.disk_thread import Inline
from txconsul.testing import MemoryCluster, contracts

LEAF = "/v1/agent/connect/ca/leaf/web"
CONNECT = {"connect": {"ca_provider": "small", "ca_config": {"Number": "11"}}}


def serve(network) -> Site:
    """Start a server that has a timer of its own."""
    network.listen("tcp:80", site := Site(Resource(), reactor=network.clock))
    return site


def serve_on_global_reactor(network) -> None:
    network.listen("tcp:80", Site(Resource()))


def start_cluster(case, plugin, configuration) -> MemoryCluster:
    cluster = MemoryCluster(configuration=configuration, plugins=[plugin]).start()
    case.addCleanup(cluster.stop)
    return cluster


async def real_server_responds(case, plugin, configuration, method, target) -> bool:
    """Return whether a server with real sockets, files and threads starts, and completes a request."""
    host, _ = own_address()
    keys = {"server": True, "bootstrap": True, "bind_addr": host, "client_addr": host, "data_dir": case.mktemp()}
    keys["performance"] = {"raft_multiplier": 1, "leave_drain_time": "1ms"}
    agent = make_agent(keys | configuration, plugins=[plugin])
    case.addCleanup(agent.stopService)
    agent.startService()
    if not await agent.when_ready().addCallbacks(lambda _: True, lambda _: False):
        return False
    return (await request(DirectNetwork(reactor), f"tcp:{agent.addresses['http'][0]}", method, target)).status == 200


class Backends:
    right, wrong = small.RIGHT_BACKENDS, small.WRONG_BACKENDS

    def contracts(self, make):
        def make_store(case):
            case.directory = Path(case.mktemp())
            case.directory.mkdir()
            return reopen(case, None)

        def reopen(case, store):
            context = StoreContext(
                directory=case.directory, reactor=reactor, new_worker=lambda _: Inline(), cache_bytes=0
            )
            stores = make().open({}, context)
            case.addCleanup(stores.close)
            case.addCleanup(stores.log.close)
            return getattr(stores, case.part)

        yield contracts.RaftStoreProviderContract, {"make_provider": make}
        yield contracts.LogStoreContract, {"make_store": make_store, "reopen": reopen, "part": "log"}
        yield contracts.StableStoreContract, {"make_store": make_store, "reopen": reopen, "part": "stable"}

    def works(self, case, plugin):
        return real_server_responds(case, plugin, {"raft_logstore": {"backend": "small"}}, "PUT", "/v1/kv/a")


class Authorities:
    right, wrong = small.RIGHT_AUTHORITIES, small.WRONG_AUTHORITIES

    def contracts(self, make):
        configurations = {"config": {"Number": "11"}, "other_config": {"Number": "12"}, "invalid_config": {}}
        yield contracts.CAProviderContract, {"make_factory": make, **configurations}

    def works(self, case, plugin):
        """After a rotation, both datacenters have one new certificate, which OpenSSL accepts under each root."""
        cluster = MemoryCluster(
            datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"}, plugins=[plugin]
        )
        primary, secondary = cluster["server1"], cluster["dc2-server1"]
        primary.configuration |= CONNECT
        case.addCleanup(cluster.start().stop)
        cluster.until(lambda: secondary.ask("GET", LEAF).status == 200, 60)

        def leaves_later():
            cluster.clock.advance(60)
            return [server.ask("GET", LEAF).json()["CertPEM"] for server in (primary, secondary)]

        before = leaves_later()
        change = {"Provider": "small", "Config": {"Number": "12"}}
        case.assertEqual(primary.ask("PUT", "/v1/connect/ca/configuration", change).status, 200)
        after, roots = leaves_later(), primary.ask("GET", "/v1/connect/ca/roots").json()["Roots"]
        is_renewed_once = set(after).isdisjoint(before) and after == leaves_later()
        return is_renewed_once and all(self.is_valid(leaf, root["RootCert"]) for leaf in after for root in roots)

    def is_valid(self, pem, root):
        certificates = x509.load_pem_x509_certificates((root + pem).encode())
        trusted, leaf, *chain = map(crypto.X509.from_cryptography, certificates)
        store = crypto.X509Store()
        store.add_cert(trusted)
        store.set_time(datetime.fromtimestamp(certificates[1].not_valid_before_utc.timestamp() + 600, UTC))
        try:
            crypto.X509StoreContext(store, leaf, chain).verify_certificate()
        except crypto.X509StoreContextError:
            return False
        return True


class ThreadedAuthorities(Authorities):
    right, wrong = small.RIGHT_THREADED_AUTHORITIES, small.WRONG_THREADED_AUTHORITIES

    def works(self, case, plugin):
        return real_server_responds(case, plugin, CONNECT, "GET", LEAF)


class Checks:
    right, wrong = small.RIGHT_CHECKS, small.WRONG_CHECKS

    def contracts(self, make):
        yield contracts.CheckKindContract, {"make_kind": make, "start_server": staticmethod(serve)}
        yield contracts.CheckKindContract, {"make_kind": make, "start_server": staticmethod(serve_on_global_reactor)}

    def works(self, case, plugin):
        """The check follows a partition, and does not connect after its deregistration."""
        cluster = start_cluster(case, plugin, {})
        agent, site, seen = cluster["server1"], serve(cluster.wire.host("server", "10.9.0.2")), []
        check = {"Name": "c", "Plugin": "small", "Interval": "5s", "Timeout": "5s"}
        agent.ask("PUT", "/v1/agent/check/register", check)
        for change in (partial(cluster.wire.part, ["server"], ["server1"]), cluster.wire.mend):
            change()
            cluster.clock.advance(20)
            seen.append(agent.ask("GET", "/v1/agent/checks").json()["c"]["Status"])
        agent.ask("PUT", "/v1/agent/check/deregister/c")
        cluster.clock.advance(1)
        site.buildProtocol = seen.append
        cluster.clock.advance(10)
        return seen == ["critical", "passing"]


class AddressProviders:
    right, wrong = small.RIGHT_ADDRESSES, small.WRONG_ADDRESSES

    def contracts(self, make):
        attributes = {"make_provider": make, "start_server": staticmethod(serve), "addresses": ["server1"]}
        yield contracts.AddressProviderContract, attributes

    def works(self, case, plugin):
        cluster = MemoryCluster(clients=1, plugins=[plugin])
        case.addCleanup(cluster.stop)
        serve(cluster.wire.host("server", "10.9.0.2"))
        cluster["client1"].configuration |= {"retry_join": ["provider=small"]}
        for name in ("server1", "client1"):
            cluster[name].start()
        cluster.clock.advance(90)
        return len(cluster["server1"].ask("GET", "/v1/agent/members").json()) == 2


def passwords(**faults) -> PasswordFactory:
    factory = PasswordFactory()
    factory.faults = faults
    return factory


class AuthMethods:
    right = {"plainValue": partial(passwords, check=lambda: None)}
    wrong = {"noFields": partial(passwords, identify=returning({})), "hangs": partial(passwords, check=hang)}
    config = {"Passwords": {"ada": "secret"}}

    def contracts(self, make):
        attributes = {"make_factory": staticmethod(make), "make_token": lambda _: "ada:secret", "invalid_config": {}}
        variables = {"user.name": "ada", "extra.team": "db"}
        yield contracts.AuthMethodContract, {**attributes, "config": self.config, "expected_variables": variables}

    def works(self, case, plugin):
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}
        agent, headers = start_cluster(case, plugin, {"acl": acl})["server1"], {"X-Consul-Token": "root"}
        agent.ask("PUT", "/v1/acl/auth-method", {"Name": "m", "Type": "password", "Config": self.config}, headers)
        agent.ask("PUT", "/v1/acl/binding-rule", {"AuthMethod": "m", "BindType": "service", "BindName": "a"}, headers)
        return agent.ask("POST", "/v1/acl/login", {"AuthMethod": "m", "BearerToken": "ada:secret"}).status == 200


def plain_sink() -> ListFactory:
    factory = ListFactory(connect=lambda: None, send=lambda metrics: factory.intervals.append(metrics))
    return factory


class MetricSinks:
    right = {"plainValue": plain_sink}
    wrong = {"raises": partial(ListFactory, send=crash), "hangs": partial(ListFactory, send=hang)}

    def contracts(self, make):
        attributes = {"make_factory": lambda case: case.sink, "received": lambda case: repr(case.sink.intervals)}
        yield contracts.MetricExporterContract, {**attributes, "setUp": lambda case: setattr(case, "sink", make())}

    def works(self, case, plugin):
        start_cluster(case, plugin, {"telemetry": {"sinks": ["list"]}}).clock.advance(25)
        return len(plugin.intervals) > 1


def for_each_plugin(case: type) -> type:
    """Give a test case one test for each plugin, which calls its C{judge}."""

    def test_of(*row):
        return slow(lambda self: self.judge(*row))

    for kind in (Backends, Authorities, ThreadedAuthorities, Checks, AddressProviders, AuthMethods, MetricSinks):
        for name, make in (kind.right | kind.wrong).items():
            setattr(case, f"test_{kind.__name__}_{name}", test_of(kind(), make, name in kind.right))
    return case


@for_each_plugin
class ContractVerdictTests(SynchronousTestCase):
    """Only the right plugins pass their contracts, and no test is skipped."""

    def judge(self, kind, make, is_right) -> None:
        result = TestResult()
        for contract, attributes in kind.contracts(make):
            TestLoader().loadClass(type("Tests", (contract, TestCase), attributes)).run(result)
        self.assertEqual(result.skips, [])
        self.assertEqual(result.wasSuccessful(), is_right, result.failures + result.errors)


@for_each_plugin
class AgentVerdictTests(TestCase):
    """Only the right plugins work in agents."""

    timeout = DEADLINE_SECONDS

    def judge(self, kind, make, is_right) -> Deferred[None]:
        if not is_right:
            self.addCleanup(self.flushLoggedErrors)
        return maybeDeferred(kind.works, self, make()).addCallback(self.assertEqual, is_right)
