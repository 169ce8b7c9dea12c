"""The built-in plugins and those of docs/extending pass their contracts, and planted mistakes fail them."""

from collections.abc import Callable
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, succeed
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.internet.threads import deferToThread
from twisted.protocols.policies import ProtocolWrapper
from twisted.python.components import proxyForInterface
from twisted.trial.reporter import TestResult
from twisted.trial.unittest import SynchronousTestCase, TestCase
from zope.interface import implementer

from tests import slow
from tests.agent.checks.peers import Redis
from tests.agent.joining.address_page import Page
from tests.extending_page import examples
from tests.transports.proxy.fake_proxy import FakeProxy
from tests.transports.wrappers import Wrapping
from txconsul.interfaces import ICheck, ICheckKind, INetwork, ITransportProvider
from txconsul.net.direct import DirectNetwork
from txconsul.records.command import Command
from txconsul.records.health import CRITICAL, PASSING, CheckResult
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.commands import encode_command
from txconsul.state.machine import StateMachine
from txconsul.system.process.plugin_loading import TRANSPORTS
from txconsul.testing import contracts


def example(page: str) -> dict[str, Any]:
    """Run the plugin of a page, and return its names."""
    names: dict[str, Any] = {"__name__": __name__}
    exec(examples(page)[0], names)
    return names


@slow
class DirectTests(contracts.TransportContract, TestCase):
    name = "direct"

    def make_provider(self) -> Any:
        return TRANSPORTS.get(self.name)


@slow
class TwistedTests(DirectTests):
    name, reactor = "twisted", reactor


@slow
class TLSTests(DirectTests):
    name, links = "tls", ("lan", "wan")


@slow
class HTTPProxyTests(DirectTests):
    name, links, options = "proxy", ("lan", "rpc", "wan"), {"url": "http://proxy:3128"}
    bad_options = ({}, {"url": "ftp://proxy:3128"})

    def setUp(self) -> None:
        FakeProxy(self.wire)


@slow
class SOCKSProxyTests(HTTPProxyTests):
    options = {"url": "socks5://proxy:3128"}


class RedisTests(contracts.CheckKindContract, SynchronousTestCase):
    options, bad_options = {"endpoint": "tcp:10.0.0.2:6379"}, ({},)

    def make_kind(self) -> Any:
        return example("checks")["redis"]

    def start_server(self, network: Any) -> None:
        network.listen("tcp:6379", Factory.forProtocol(Redis))


@implementer(ICheckKind, ICheck)
class FileCheck:
    """A check without a server, and its own kind."""

    name, runs_programs = "file", False

    def __init__(self, run) -> None:
        self.run = run

    def check(self, options, timeout, network):
        return self

    def stop(self):
        pass


class FileTests(contracts.CheckKindContract, SynchronousTestCase):
    status = PASSING

    def make_kind(self) -> Any:
        return FileCheck(self.run_check)

    def run_check(self) -> Any:
        if self.status != PASSING:
            raise FileNotFoundError()
        return succeed(CheckResult(status=PASSING))

    def break_server(self) -> None:
        self.status = CRITICAL


class FileInThreadTests(FileTests, TestCase):
    def make_network(self) -> Any:
        return DirectNetwork(reactor)

    def make_kind(self) -> Any:
        return FileCheck(lambda: deferToThread(CheckResult, status=self.status))


class InventoryTests(contracts.AddressProviderContract, SynchronousTestCase):
    settings, bad_settings = {"endpoint": "tcp:10.0.0.2:80", "path": "/hosts?role=consul"}, ({},)
    addresses = ("10.0.0.1", "10.0.0.2:7")

    def make_provider(self) -> Any:
        return example("addresses")["inventory"]

    def start_server(self, network: Any) -> None:
        network.listen("tcp:80", Factory.forProtocol(Page))


class StateMachineTests(contracts.StateMachineContract, SynchronousTestCase):
    commands = tuple(
        encode_command(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=key, value=b"1"))) for key in (b"a", b"b")
    )

    def make_machine(self) -> Any:
        return StateMachine()


@implementer(ITransportProvider)
class Faulty:
    """Like C{direct}, with methods of its network replaced."""

    name = "faulty"

    def __init__(self, **methods: Callable[..., object]) -> None:
        self._network = type("Network", (proxyForInterface(INetwork),), methods)

    def network(self, options: object, below: Any, context: object) -> Any:
        return self._network(below)


class WrongSender(DatagramProtocol):
    """Reports another port than the sender's listening port."""

    def __init__(self, receiver: DatagramProtocol) -> None:
        self.receiver = receiver

    def startProtocol(self) -> None:
        self.receiver.makeConnection(self.transport)

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        self.receiver.datagramReceived(datagram, (addr[0], 40000))


class MistakeTests(SynchronousTestCase):
    """Each test of a contract is there to find a mistake."""

    def assert_fails(self, case: type, test: str, **changes: object) -> None:
        result = TestResult()
        # The simulated network needs no reactor, so a coroutine is complete when it returns.
        method = getattr(case, test)

        def run(instance: Any) -> None:
            if (coroutine := method(instance)) is not None:
                outcomes: list[Any] = []
                Deferred.fromCoroutine(coroutine).addBoth(outcomes.append)
                if outcomes[0] is not None:
                    outcomes[0].raiseException()

        contract = case.__mro__[1]
        attributes = {name: value for name, value in vars(case).items() if not name.startswith("__")}
        type("Planted", (contract, SynchronousTestCase), {**attributes, **changes, test: run})(test).run(result)
        self.assertEqual((len(result.failures), result.errors), (1, []), test)

    @slow
    def test_transports(self) -> None:
        """
        Each of five tests of the transport contract fails for a transport with the mistake that it is meant to find,
        such as a wrong sender address or a leftover timer.
        """

        def listen_with_timer(network: Any, description: str, factory: object) -> object:
            network.clock.callLater(60, lambda: None)
            return network.original.listen(description, factory)

        for test, provider in {
            "test_badOptions": Faulty(),
            "test_datagrams": Faulty(datagrams=lambda net, at, to: net.original.datagrams(at, WrongSender(to))),
            "test_streams": Faulty(connect=lambda *_: Deferred()),
            "test_stop": Faulty(listen=listen_with_timer),
            "test_interfaces": Faulty(__init__=lambda net, below: self.open_port(net, below)),
        }.items():
            self.assert_fails(DirectTests, test, make_provider=lambda _, provider=provider: provider)

    @slow
    def test_connections(self) -> None:
        """
        The transport contract fails for a connection whose C{getPeer}, C{loseConnection}, C{abortConnection} or flow
        control is broken.
        """
        for test, method, replacement in (
            ("test_connectionMethods", "getPeer", lambda _: None),
            ("test_loseConnection", "loseConnection", lambda wrapper: wrapper.abortConnection()),
            ("test_abortConnection", "abortConnection", lambda _: None),
            ("test_flowControl", "pauseProducing", lambda _: None),
            ("test_flowControl", "registerProducer", lambda *_: None),
        ):
            provider = Wrapping(type("Wrapper", (ProtocolWrapper,), {method: replacement}))
            self.assert_fails(DirectTests, test, links=["rpc"], make_provider=lambda _, provider=provider: provider)

    def open_port(self, network: Any, below: Any) -> None:
        network.original = below
        below.listen("tcp:1", Factory())

    def test_checks(self) -> None:
        """
        The contract of check kinds fails for a check that always passes, one that never ends, and one that leaves a
        timer.
        """
        for test, run in {
            "test_followsServer": lambda check: succeed(CheckResult(status=PASSING)),
            "test_timeout": lambda check: Deferred(),
            "test_stop": lambda check: (
                check.network.clock.callLater(60, print) and succeed(CheckResult(status=PASSING))
            ),
        }.items():
            names = example("checks")
            names["RedisCheck"].run = run
            self.assert_fails(RedisTests, test, make_kind=lambda _, names=names: names["redis"])

    def test_addresses(self) -> None:
        """The contract of address providers fails for a provider that always returns the same single address."""
        provider = example("addresses")["inventory"]
        provider.addresses = lambda settings, network: succeed(["10.0.0.1"])
        for test in ("test_addresses", "test_badSettings", "test_brokenServer"):
            self.assert_fails(InventoryTests, test, make_provider=lambda _: provider)

    def test_stateMachines(self) -> None:
        """The contract of state machines fails for a machine that takes its snapshot lazily and restores nothing."""

        class Lazy(StateMachine):
            def freeze(self) -> Any:
                yield from super().freeze()

            def restore(self, stream: Any) -> Any:
                return iter([1.0])

        for test in ("test_freeze", "test_restore", "test_damagedSnapshot"):
            self.assert_fails(StateMachineTests, test, make_machine=lambda _: Lazy())
