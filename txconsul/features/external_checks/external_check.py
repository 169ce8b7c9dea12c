"""
One check in this agent's share: its runs, and what their results change in the catalog.

C{passing_threshold} and C{critical_threshold} are the numbers of additional results that change the status. A result
with the present status counts back by one.

Source: the README of consul-esm, for the thresholds.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from random import Random
from typing import NamedTuple

from msgspec.structs import replace
from twisted.internet.interfaces import IDelayedCall

from txconsul.agent.checks.check_runner import CheckRunner, Thresholds
from txconsul.agent.checks.output_limits import truncate_output
from txconsul.agent.local.running_checks import TIMEOUT_GRACE_SECONDS
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.features.external_checks.restricted_check import ExternalEnvironment, RestrictedCheck
from txconsul.features.external_checks.result_writer import CatalogChange
from txconsul.language.duration import SECOND
from txconsul.records.catalog.external_checks import PROBE, AssignedCheck, external_type
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import CRITICAL, WARNING, HealthCheck
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnOp, TxnServiceOp
from txconsul.system.scheduling.timers import cancel

#: A refusal is written after so many seconds, if no other agent has taken the check. One may be restarting.
REFUSAL_SECONDS = 10.0
#: An agent removes a service or node only after its own runs have failed for this long, or for the whole timeout.
_OWN_FAILURE_SECONDS = 60.0
#: A status is not written again sooner: the leader has not sent the check with it yet.
_REPEAT_SECONDS = 3.0
#: The runs of so many seconds start in one turn of the reactor. A share may have thousands of checks.
_STEP_SECONDS = 0.01


class ShareContext(NamedTuple):
    """
    What all checks of a share have in common.

    @ivar first_delay: returns the seconds until the first run of a check with this interval.
    @ivar write: called with a check and its change; None withdraws the change.
    @ivar report: called with a check if the leader does not know yet whether this agent refuses it.
    """

    configuration: AgentConfiguration
    environment: ExternalEnvironment
    rng: Random
    first_delay: Callable[[float], float]
    write: Callable[[tuple[str, str], CatalogChange | None], object]
    report: Callable[[tuple[str, str], bool], object]


def _target_of(assigned: AssignedCheck) -> object:
    """What the runs of a check depend on."""
    is_probe = external_type(assigned.node, assigned.check) == PROBE
    return assigned.node.address if is_probe else assigned.check.definition


class ExternalCheck:
    """Runs a check until it is stopped. The stored check comes from the leader, also after this agent's own writes."""

    def __init__(self, key: tuple[str, str], assigned: AssignedCheck, context: ShareContext) -> None:
        self._key = key
        self._context = context
        self._settings = context.configuration.external_checks
        self._clock = context.environment.network.clock
        self._refusal_call: IDelayedCall | None = None
        #: From when on a status, and an output alone, is written if it differs from the stored one.
        self._status_due = self._output_due = 0.0
        self._take(assigned)
        self._start()

    def _take(self, assigned: AssignedCheck) -> None:
        self._assigned = assigned
        self._critical_since = self._clock.seconds() - assigned.critical_for / SECOND

    def _start(self) -> None:
        context = self._context
        self._check = check = RestrictedCheck(self._assigned.node, self._assigned.check, context.environment)
        #: None before the first result.
        self._refusal: str | None = None
        self._lacks_socket = False
        #: The status that the check should have; empty if this agent has not decided one.
        self._status = ""
        self._count = 0
        self._failing_since: float | None = None
        #: Since when this agent sees the stored check critical. A leader that has restarted may have observed less.
        self._seen_critical_since = inf
        timeout = check.timeout + TIMEOUT_GRACE_SECONDS
        self._runner = CheckRunner(
            check,
            check.interval,
            timeout,
            Thresholds(0, 0, 0),
            self._clock,
            context.rng,
            self._on_result,
            _STEP_SECONDS,
        )
        self._runner.start(context.first_delay(check.interval))

    def stop(self) -> None:
        """Stop running, and withdraw a result that was not sent yet."""
        self._runner.stop()
        self._cancel_refusal()
        self._context.write(self._key, None)

    def update(self, assigned: AssignedCheck) -> None:
        """Use a newer version of the check. If another writer has changed its target or status, it soon runs again."""
        previous, check = self._assigned, assigned.check
        self._take(assigned)
        if check.status != CRITICAL:
            self._seen_critical_since = inf
        is_changed = (assigned.node, check) != (previous.node, previous.check)
        if _target_of(assigned) != _target_of(previous) or (is_changed and self._status not in ("", check.status)):
            self.stop()
            self._start()
        elif self._refusal is not None:
            self._handle_refusal()

    def _on_result(self, status: str, output: str) -> None:
        self._refusal, self._lacks_socket = self._check.refusal, bool(self._check.socket_error)
        self._handle_refusal()
        if self._refusal:
            self._status, self._failing_since, self._output_due = "", None, 0.0
            return
        now, stored, configuration = self._clock.seconds(), self._assigned.check, self._context.configuration
        if status != CRITICAL:
            self._failing_since = None
        elif self._failing_since is None:
            self._failing_since = now
        if not self._reaches_threshold(status):
            return
        if status != self._status:
            self._status, self._status_due = status, now
            self._context.write(self._key, None)
        output = "" if configuration.discard_check_output else truncate_output(output, self._check.output_size_max)
        write_due_at = self._status_due if status != stored.status else self._output_due
        if removal := self._removal(now):
            self._context.write(self._key, removal)
        elif (status, output) != (stored.status, stored.output) and now >= write_due_at:
            self._status_due, self._output_due = now + _REPEAT_SECONDS, now + configuration.check_update_interval
            self._context.write(self._key, self._change(replace(stored, status=status, output=output)))

    def _reaches_threshold(self, status: str) -> bool:
        """Count a result, and return whether its status applies. Another status counts up, and the same counts down."""
        current_status = self._status or self._assigned.check.status
        if current_status in ("", status):
            self._count = max(self._count - 1, 0)
            return True
        self._count += 1
        if self._count <= (
            self._settings.critical_threshold if status == CRITICAL else self._settings.passing_threshold
        ):
            return False
        self._count = 0
        return True

    # ---- refusals ----

    def _handle_refusal(self) -> None:
        is_refused = bool(self._refusal)
        if is_refused != self._assigned.is_refused:
            self._context.report(self._key, is_refused)
        if not (is_refused and self._assigned.is_last):
            self._cancel_refusal()
        elif self._refusal_call is None:
            self._refusal_call = self._clock.callLater(REFUSAL_SECONDS, self._write_refusal)

    def _cancel_refusal(self) -> None:
        cancel(self._refusal_call)
        self._refusal_call = None

    def _write_refusal(self) -> None:
        """
        Write why no agent runs the check. Nothing is known of the service, so it is not made critical: that would take
        it out of DNS.

        A missing socket for pings is a fault of this machine alone. So the status stays, and a probe that has none yet
        is not stored.
        """
        self._refusal_call, stored = None, self._assigned.check
        status = stored.status if self._lacks_socket or stored.status == CRITICAL else WARNING
        refused = replace(stored, status=status, output=f"No agent runs this check: {self._refusal}")
        if status and refused != stored:
            self._context.write(self._key, self._change(refused))

    # ---- changes of the catalog ----

    @property
    def _is_probe(self) -> bool:
        return external_type(self._assigned.node, self._assigned.check) == PROBE

    def _change(self, check: HealthCheck) -> CatalogChange:
        """Write a check if it is unchanged. For a probe the node must be unchanged too: it has the address."""
        ops = [TxnOp(node=TxnNodeOp(verb="cas", node=self._assigned.node))] if self._is_probe else []
        return CatalogChange((*ops, TxnOp(check=TxnCheckOp(verb="cas", check=check))))

    def _removal(self, now: float) -> CatalogChange | None:
        """Return a change that removes the service, or a probe's node, if the check was critical for too long."""
        node, check = self._assigned.node, self._assigned.check
        if self._failing_since is None or check.status != CRITICAL:
            return None
        if self._is_probe:
            timeout, description = self._settings.node_reconnect_timeout, f"node={node.node}"
            deletion = TxnOp(node=TxnNodeOp(verb="delete-cas", node=node))
        else:
            timeout = check.definition.deregister_critical_service_after / SECOND if check.service_id else 0
            description = f"node={node.node} service={check.service_id}"
            service_index = self._assigned.service_index
            service = NodeService(id=check.service_id, service=check.service_name, modify_index=service_index)
            deletion = TxnOp(service=TxnServiceOp(verb="delete-cas", node=node.node, service=service))
        self._seen_critical_since = since = min(self._seen_critical_since, now)
        is_due = now - min(since, self._critical_since) >= timeout > 0
        if not is_due or now - self._failing_since < min(timeout, _OWN_FAILURE_SECONDS):
            return None
        return CatalogChange((TxnOp(check=TxnCheckOp(verb="cas", check=check)), deletion), description)
