"""
Keeps the bound routes and certificates of API gateways up to date when config entries change.

L{txconsul.connect.api_gateways} computes them.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import gatherResults
from twisted.internet.interfaces import IReactorTime

from txconsul.connect.api_gateways import binding_changes
from txconsul.connect.discovery_chain import Chain
from txconsul.leader.proposals import Propose
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.command import Command
from txconsul.state.commands import encode_command
from txconsul.state.db.watches import table
from txconsul.state.store import Store


class APIGateways(StateWatcher):
    """While leading: write the bound API gateways that follow from the other config entries."""

    name = "api-gateways"

    def __init__(self, store: Store, propose: Propose, wall: Callable[[], bytes], clock: IReactorTime) -> None:
        """
        @param wall: the time of day, as Go's 15 bytes.
        """
        super().__init__(store, clock)
        self._propose = propose
        self._wall = wall
        self._job = Job("api_gateways", clock.seconds)
        self.jobs = [self._job]

    def _check(self) -> None:
        """Write what is outdated, then check again; if nothing is, wait for a change."""
        entries = self._store.config_entries

        def protocol(service: str) -> str:
            return Chain(service, entries.get).protocol

        changes = [*binding_changes(entries, protocol, self._wall())]
        if not changes:
            self._job.succeeded()
            self._watch_keys(table("config-entries"))
            return
        done = [self._propose(encode_command(Command.CONFIG_ENTRY, change), change) for change in changes]
        self._job.track(gatherResults(done, consumeErrors=True)).addCallbacks(
            lambda _: self._check_in(0), self._try_again, errbackArgs=("Cannot update the API gateways",)
        )
