"""The check of all objects at the leader that has restored a snapshot."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.basics.steps import Steps
from txconsul.language.go.quote import quote
from txconsul.leader.repairs import repairs
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.object_problems import FAILS, BrokenObjects, ObjectProblem
from txconsul.system.scheduling.timers import cancel, in_background

if TYPE_CHECKING:
    from txconsul.door.authorizer import Authorizer
    from txconsul.door.server_context import ServerContext
    from txconsul.providers.ca_providers import CAPlugins

#: Seconds after a restore in which the leader repairs old data, and starts its certificate authority.
DELAY_SECONDS = 3.0
#: How often the check is delayed at most, while repairs are left.
DELAYS_MAX = 20
#: Seconds between two checks of the objects that have failed.
REPEAT_SECONDS = 10.0
#: The most problems in the log, and in a report for the doctor.
LOGGED_MAX, REPORTED_MAX = 100, 5


class RestoredObjects(Service):
    """
    Knows the restored objects that do not work, until they are repaired or deleted. This server goes on if it loses its
    leadership, and forgets them if it stops.
    """

    _log = Logger("txconsul.server")
    jobs = NoJob("its results are a finding of their own")

    def __init__(self, server: ServerContext, plugins: CAPlugins, now: Callable[[], float]) -> None:
        """
        Begin without a restore, and so without failures.

        @param now: returns the time of day, in seconds since 1970.
        """
        self._server = server
        self._plugins = plugins
        self._now = now
        self._checking: Deferred[None] | None = None
        self._failures: list[ObjectProblem] = []
        self._counts: dict[str, int] = {}

    def snapshot_restored(self) -> None:
        """Begin again with all objects."""
        cancel(self._checking)
        self._failures, self._counts = [], {}
        if self.running:
            self._checking = in_background(self._check(), self._log, "Cannot check the restored objects")

    def stopService(self) -> None:
        """Stop checking."""
        super().stopService()
        cancel(self._checking)

    @property
    def has_failures(self) -> bool:
        """Whether an object does not work."""
        return bool(self._failures)

    def report(self, authorizer: Authorizer) -> BrokenObjects | None:
        """Return what does not work; None if all does. Names and causes need the permission for snapshots."""
        if not self._failures:
            return None
        examples = self._failures[:REPORTED_MAX] if authorizer.may("write", "acl") else ()
        return BrokenObjects(counts=self._counts, examples=tuple(examples))

    async def _check(self) -> None:
        server = self._server
        for _ in range(DELAYS_MAX):
            await deferLater(server.clock, DELAY_SECONDS)
            if not await server.slices.queue(self._needs_repairs()):
                break
        find_problems = await self._plugins.worker.run(self._load)
        checked_index, broken = server.consensus.applied_index, self._keep(await find_problems())
        for problem in self._failures[:LOGGED_MAX]:
            message = "A restored {kind} does not work: name={name}: {cause}"
            self._log.warn(message, kind=problem.kind, name=quote(problem.name), cause=quote(problem.cause))
        while broken:
            await deferLater(server.clock, REPEAT_SECONDS)
            if checked_index != server.consensus.applied_index:
                checked_index, broken = server.consensus.applied_index, self._keep(await find_problems(only=broken))

    def _needs_repairs(self) -> Steps[bool]:
        for repair in repairs(self._server.store, is_primary=not self._server.primary, may_skip_validation=False):
            if repair is not None:
                return True
            yield
        return False

    def _keep(self, problems: list[ObjectProblem]) -> set[tuple[str, str]]:
        """Keep the failures, and return the kinds and names of their objects."""
        self._failures = [problem for problem in problems if problem.effect == FAILS]
        broken = {(problem.kind, problem.name) for problem in self._failures}
        self._counts = dict(sorted(Counter([kind for kind, _ in broken]).items()))
        return broken

    def _load(self) -> Callable[..., Awaitable[list[ObjectProblem]]]:
        """Return the check. This runs in a thread, since it loads modules that most servers do not need."""
        from txconsul.features.doctor.object_check.check import find_problems
        from txconsul.features.doctor.object_check.kinds import CheckContext

        server = self._server
        context = CheckContext(
            store=server.store,
            datacenter=server.status.datacenter,
            is_primary=not server.primary,
            default_allow=server.acl_default_allow,
            auth_methods=server.acl.methods,
            ca_plugins=self._plugins,
            now=self._now,
            run=server.slices.queue,
        )
        return partial(find_problems, context)
