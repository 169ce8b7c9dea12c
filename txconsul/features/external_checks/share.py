"""
This agent's share of the checks of nodes without an agent.

The agent asks the leader for the changes of its share each second, which also renews its lease. When the lease ends,
the agent stops its checks, and the leader gives them to the others: see L{txconsul.state.check_assignments}.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import islice
from random import Random

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from txconsul.agent.environment import Environment
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.agent.tokens.default_token import WatchableCaller, with_token
from txconsul.api.methods import txn
from txconsul.api.methods.catalog.external_checks import share_checks
from txconsul.basics.backoff import Backoff
from txconsul.basics.steps import Steps
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.method_registry import call_method
from txconsul.errors import TxconsulError, Unavailable, is_unknown_method
from txconsul.features.external_checks.address_rule import AddressRule
from txconsul.features.external_checks.external_check import ExternalCheck, ShareContext
from txconsul.features.external_checks.ping import ping
from txconsul.features.external_checks.restricted_check import ExternalEnvironment
from txconsul.features.external_checks.result_writer import CatalogChange, ResultWriter
from txconsul.interfaces import INetwork
from txconsul.metrics.jobs import Job
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.tls.certificates import identity
from txconsul.records.catalog.external_checks import LEASE_SECONDS, PAGE_ROWS, POLL_SECONDS, ShareReply, ShareRequest
from txconsul.records.query import Context
from txconsul.records.txn import TxnOp, TxnRequest, TxnResponse
from txconsul.system.scheduling.query_loop import Incomplete, ServersBack, follow
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

_RETRY = Backoff(0.1, 10.0)
#: Seconds for a reply. A lease is long enough for another attempt.
_REPLY_SECONDS = 2.5
#: First runs begin at once, so that a takeover is quick, but only so many in a second.
_FIRST_RUNS_RATE = 500
_NO_PERMISSION = "the token may write none of the checks of external nodes"


class ExternalCheckShare(Service):
    """Runs the checks that the leader assigns to this agent."""

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        door: WatchableCaller,
        tokens: AgentTokens,
        network: INetwork,
        process: Environment,
        rng: Random,
        servers_back: ServersBack,
    ) -> None:
        """@raise TLSUnusable: the file of authorities is invalid."""
        settings, self._clock = configuration.external_checks, network.clock
        self._configuration = configuration
        self._servers_back = servers_back
        self._door = with_token(door, lambda: settings.token or tokens.agent, configuration.acl)
        self._slices = TimeSlicer(self._clock)
        self._job = Job("external_checks", self._clock.seconds, "share")
        write_job = Job("external_checks", self._clock.seconds, "results")
        self.jobs = [self._job, write_job]
        self._writer = ResultWriter(self._apply, self._clock, write_job)
        self._checks: dict[tuple[str, str], ExternalCheck] = {}
        #: The checks that the leader has not sent again since it started to send the whole share.
        self._unconfirmed: set[tuple[str, str]] = set()
        #: Whether this agent refuses a check, where the leader does not know that yet.
        self._reports: dict[tuple[str, str], bool] = {}
        self._last_reply = ShareReply()
        self._lease: IDelayedCall | None = None
        self._following: Deferred[None] | None = None
        self._next_first_run = 0.0
        environment = ExternalEnvironment(
            network,
            AddressRule(settings.allowed_cidrs),
            OutgoingTLS(identity("", "", settings.ca_file, "")),
            process.ping or partial(ping, self._clock),
            settings.node_probe_interval,
            configuration.check_output_max_size,
        )
        self._context = ShareContext(
            configuration, environment, rng, self._first_delay, self._write, self._reports.__setitem__
        )

    def startService(self) -> None:
        """Ask for a share."""
        super().startService()
        self._following = follow(
            self._update,
            self._clock,
            _RETRY,
            job=self._job,
            warn=partial(self._log.warn, "Cannot get a share of the external checks: error={error}"),
            interval=self._pause,
            servers=self._servers_back,
        )

    def stopService(self) -> Deferred[None]:
        """Stop all checks."""
        super().stopService()
        cancel(self._following)
        cancel(self._lease)
        return self._stop_checks()

    async def _update(self, sequence: int) -> int | Incomplete:
        reports = {key: self._reports.pop(key) for key in [*islice(self._reports, PAGE_ROWS)]}
        request = ShareRequest(
            datacenter=self._configuration.datacenter,
            node=self._configuration.node_name,
            sequence=sequence if self._has_lease else 0,
            refused=tuple([key for key in reports if reports[key]]),
            accepted=tuple([key for key in reports if not reports[key]]),
        )
        lease_end = self._clock.seconds() + LEASE_SECONDS
        reply = await self._ask(request)
        if not self._has_lease and reply.sequence > 1:  # the lease ended, so changes are not enough
            return reply.sequence
        cancel(self._lease)
        self._lease = self._clock.callLater(max(lease_end - self._clock.seconds(), 0), self._end_lease)
        if reply.stands_back and not self._last_reply.stands_back:
            self._log.info("consul-esm is registered, so this agent runs no external checks")
        if reply.lacks_permission and not self._last_reply.lacks_permission:
            self._log.warn("Cannot get a share of the external checks: error={error}", error=_NO_PERMISSION)
        self._last_reply = reply
        await self._slices.run(self._take(reply))
        return Incomplete(reply.sequence, _NO_PERMISSION) if reply.lacks_permission else reply.sequence

    async def _ask(self, request: ShareRequest) -> ShareReply:
        try:
            asking = call_method(self._door.call, share_checks, request, Context())
            return await asking.addTimeout(_REPLY_SECONDS, self._clock)
        except DeferredTimeout:
            raise Unavailable("the leader does not respond") from None
        except TxconsulError as error:
            if is_unknown_method(error, share_checks.name):
                raise Unavailable("external_checks needs servers of txconsul: one runs Consul") from None
            raise

    def _pause(self) -> float:
        reply = self._last_reply
        has_more = not reply.is_complete and (reply.changed or reply.removed)
        # New checks start at once, and the next agent should soon get those that this one refuses.
        return 0.001 if has_more or self._reports else POLL_SECONDS / 4 if reply.changed else POLL_SECONDS

    def _take(self, reply: ShareReply) -> Steps[None]:
        checks = self._checks
        if reply.sequence == 1:
            self._unconfirmed = set(checks)
        for assigned in reply.changed:
            if checks is not self._checks:  # the lease has ended
                return
            key = (assigned.check.node.lower(), assigned.check.check_id.lower())
            self._unconfirmed.discard(key)
            if key in checks:
                checks[key].update(assigned)
            else:
                checks[key] = ExternalCheck(key, assigned, self._context)
            yield
        yield from _stop_each(checks, reply.removed)
        if reply.is_complete:
            unconfirmed, self._unconfirmed = self._unconfirmed, set()
            yield from _stop_each(checks, unconfirmed)

    def _first_delay(self, interval: float) -> float:
        now: float = self._clock.seconds()
        self._next_first_run = max(self._next_first_run, now) + 1 / _FIRST_RUNS_RATE
        return (self._next_first_run - now) % interval

    # ---- the lease ----

    @property
    def _has_lease(self) -> bool:
        """After the process was suspended, other delayed calls may run before the one that ends the lease."""
        return self._lease is not None and self._lease.active() and self._clock.seconds() < self._lease.getTime()

    def _end_lease(self) -> None:
        if self._checks:
            self._log.warn("Stopping {count} external checks: no contact with the leader", count=len(self._checks))
        self._stop_checks()

    def _stop_checks(self) -> Deferred[None]:
        checks, self._checks = self._checks, {}
        self._reports.clear()
        self._writer.stop()
        return self._slices.run(_stop_each(checks, [*checks]))

    def _write(self, key: tuple[str, str], change: CatalogChange | None) -> None:
        if self._has_lease:
            self._writer.write(key, change)

    def _apply(self, ops: tuple[TxnOp, ...]) -> Deferred[TxnResponse]:
        if not self._has_lease:
            raise Unavailable("the lease has ended")
        configuration = self._configuration
        request = TxnRequest(datacenter=configuration.datacenter, ops=ops, checker=configuration.node_name)
        return call_method(self._door.call, txn.apply, request, Context())


def _stop_each(checks: dict[tuple[str, str], ExternalCheck], keys: Iterable[tuple[str, str]]) -> Steps[None]:
    for key in keys:
        if key in checks:
            checks.pop(key).stop()
        yield
