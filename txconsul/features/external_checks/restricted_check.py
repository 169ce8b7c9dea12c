"""
Makes the object that runs a check of an external node, from the agent's own types of checks.

It gets nothing that belongs to the agent: no client certificate, no proxy of the environment, no programs or plugins.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, NoReturn

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.error import DNSLookupError
from zope.interface import implementer

from txconsul.agent.checks.check_types import CheckEnvironment, UnsupportedCheck, make_check, timeout_of
from txconsul.agent.checks.grace import CheckClock
from txconsul.features.external_checks.address_rule import AddressRule, RestrictedNetwork
from txconsul.features.external_checks.ping import CannotPing
from txconsul.interfaces import ICheck, INetwork
from txconsul.language.duration import SECOND
from txconsul.net.dialing import OutgoingTLS
from txconsul.records.catalog.external_checks import PROBE, external_type, why_unsupported
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import CheckType
from txconsul.records.health import CRITICAL, PASSING, CheckResult, HealthCheck

#: Sends one ping to an IP address; see L{txconsul.features.external_checks.ping.ping}.
Ping = Callable[[str], Deferred[None]]

#: The interval of a definition without one, as in consul-esm.
_INTERVAL = 30 * SECOND
#: A probe fails after so many pings without a reply, each with this timeout.
_PINGS, _PING_SECONDS = 3, 1.5
#: The fields that are taken from a definition in the catalog.
_FIELDS = (
    *("http", "method", "header", "body", "disable_redirects", "tcp", "tcp_use_tls", "udp", "grpc", "grpc_use_tls"),
    *("h2_ping", "h2_ping_use_tls", "tls_server_name", "tls_skip_verify", "timeout"),
)


class ExternalEnvironment(NamedTuple):
    """What these checks need from the agent. @ivar tls: without a client certificate."""

    network: INetwork
    rule: AddressRule
    tls: OutgoingTLS
    ping: Ping
    probe_interval: float
    output_size_max: int


def _refuse(*arguments: object, **options: object) -> NoReturn:
    raise UnsupportedCheck("checks of external nodes run no programs and no plugins")


@implementer(ICheck)
class RestrictedCheck:
    """
    A check that keeps to the address rule.

    @ivar interval: in seconds, like C{timeout}.
    """

    def __init__(self, node: Node, check: HealthCheck, environment: ExternalEnvironment) -> None:
        kind, stored = external_type(node, check), check.definition
        interval = stored.interval if stored.interval > 0 else _INTERVAL
        definition = CheckType(interval=interval, **{name: getattr(stored, name) for name in _FIELDS})
        self.interval = environment.probe_interval if kind == PROBE else interval / SECOND
        self.timeout = timeout_of(CheckType() if kind == PROBE else definition)
        self.output_size_max = min(stored.output_max_size or environment.output_size_max, environment.output_size_max)
        self._network = network = RestrictedNetwork(environment.network, environment.rule)
        self._unsupported = why_unsupported(kind)
        self._check: ICheck | None = None
        if kind == PROBE:
            self._check = _NodeProbe(network, node.address, environment.ping)
        elif not self._unsupported:
            check_environment = CheckEnvironment(network, environment.tls, _refuse, {}, _refuse)
            self._check = make_check(definition, check_environment, self.output_size_max)

    @property
    def refusal(self) -> str:
        """Why the last run did not take place; empty if it did."""
        return self._unsupported or self._network.refusal or self.socket_error

    @property
    def socket_error(self) -> str:
        """Why the last run had no socket for pings; empty if it had one, or needs none."""
        return self._check.socket_error if isinstance(self._check, _NodeProbe) else ""

    def run(self) -> Deferred[CheckResult]:
        if self._check is None:
            return succeed(CheckResult(status=CRITICAL))
        self._network.refusal = ""
        result: Deferred[CheckResult] = self._check.run()
        return result

    def stop(self) -> None:
        if self._check is not None:
            self._check.stop()


@implementer(ICheck)
class _NodeProbe:
    """A node must reply to a ping. The outputs are consul-esm's."""

    def __init__(self, network: RestrictedNetwork, host: str, ping: Ping) -> None:
        self._network = network
        self._host = host
        self._ping = ping
        self.socket_error = ""

    def run(self) -> Deferred[CheckResult]:
        self.socket_error = ""
        return Deferred.fromCoroutine(self._run())

    async def _run(self) -> CheckResult:
        for attempt in range(_PINGS):
            try:
                addresses = await self._network.resolve_all(self._host)
                pinging = maybeDeferred(self._ping, addresses[attempt % len(addresses)])
                await pinging.addTimeout(_PING_SECONDS, CheckClock(self._network.clock))
            except CannotPing as error:
                self.socket_error = str(error)
                break
            except DeferredTimeout, DNSLookupError, OSError:
                continue
            return CheckResult(status=PASSING, output="Node alive or reachable")
        return CheckResult(status=CRITICAL, output="Node not live or unreachable")

    def stop(self) -> None:
        """See L{ICheck}."""
