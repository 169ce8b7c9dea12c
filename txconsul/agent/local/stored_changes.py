"""Wait until changes of registrations are in the data directory, and undo those that cannot be stored."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registration_table import RegistrationTable, Versions
from txconsul.door.agent_context import Stored
from txconsul.errors import TxconsulError, Unavailable
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.storage.file_writer import WriteFailed

#: The maximum number of registrations that wait for the disk. More are refused.
UNSTORED_MAX = 4096
#: Registrations are also refused while so many failed changes of files are kept, to be repeated.
FAILED_MAX = 16384


class StoredChanges:
    """
    A change takes effect at once. Its result says when it is stored.

    @ivar failed_deregistrations: what was removed but may still have files, by kind and ID.
    """

    def __init__(self, table: RegistrationTable, local: LocalState, files: DefinitionFiles) -> None:
        self._table = table
        self._local = local
        self._files = files
        self._unstored = 0
        self.failed_deregistrations: dict[tuple[str, str], NodeService | HealthCheck] = {}

    def make(self, change: Callable[[], object]) -> Stored:
        """Make a change that is not undone if it cannot be stored."""
        with self._local.at_once():
            change()
        return self.flush()

    def flush(self) -> Stored:
        """Write the changed files."""
        stored = self._files.commit()
        return None if stored is None else stored.addErrback(_raise_write_failed)

    def deregister(self, kind: Literal["services", "checks"], id: str) -> Stored:
        """Remove a service or a check. If it is removed already, repeat the deletion of its files."""
        removed = self._local.service(id) if kind == "services" else self._local.check(id)
        if removed is None:
            stored: Stored = self._files.retry_deletions(kind, id).addErrback(_raise_write_failed)
        else:
            remove = self._table.remove_service if kind == "services" else self._table.remove_check
            stored = self.make(lambda: remove(id))

        def finished(outcome: Failure | None) -> Failure | None:
            if outcome is None:
                self.failed_deregistrations.pop((kind, id), None)
            elif removed is not None and outcome.check(WriteFailed):
                self.failed_deregistrations[kind, id] = removed
            return outcome

        if stored is not None:
            stored.addBoth(finished)
        return stored

    def retry(self) -> None:
        """Repeat the changes that could not be stored."""
        if not self._files.retry():
            self.failed_deregistrations.clear()

    def make_or_undo(self, change: Callable[[], object]) -> Stored:
        """
        Make a registration, and undo it if it fails or cannot be stored.

        @raise Unavailable: too many registrations wait for the disk.
        """
        if self._unstored >= UNSTORED_MAX:
            raise Unavailable(f"{self._unstored} registrations are waiting for the disk of the data directory")
        if self._files.failed_count >= FAILED_MAX:
            raise Unavailable(f"{self._files.failed_count} files in the data directory could not be written")
        self._table.replaced = before = Versions({}, {})
        with self._local.at_once():
            try:
                change()
            except TxconsulError:
                self._undo(before, self._registered_now(before))
                raise
            finally:
                self._table.replaced = None
        stored = self.flush()
        if stored is None:
            return None
        after = self._registered_now(before)
        # A client that disconnects cancels this Deferred, but not the Deferred that undoes the change.
        result: Deferred[None] = Deferred()

        def finished(outcome: Failure | None) -> None:
            self._unstored -= 1
            try:
                if outcome is not None:
                    self._undo(before, after)
            finally:
                result.callback(outcome)

        self._unstored += 1
        stored.addBoth(finished)
        return result

    def _registered_now(self, like: Versions) -> Versions:
        """Return what is registered now under the same IDs."""
        return Versions(
            {id: self._table.services.get(id) for id in like.services},
            {id: self._table.checks.get(id) for id in like.checks},
        )

    def _undo(self, before: Versions, after: Versions) -> None:
        """Restore what a registration has replaced, except what was changed again since."""
        self._table.replaced = None
        services = {
            id: old for id, old in before.services.items() if self._table.services.get(id) is after.services[id]
        }
        checks = {id: old for id, old in before.checks.items() if self._table.checks.get(id) is after.checks[id]}
        with self._local.at_once():
            for service in services.values():
                if service is not None:
                    self._table.store_service(service)
            for id, check in checks.items():
                if check is None or (check.check.service_id and check.check.service_id not in self._table.services):
                    self._table.remove_check(id)
                else:
                    self._table.store_check(check)
            for id, service in services.items():
                if service is None:
                    self._table.remove_checks_of(id)
                    self._table.remove_service_only(id)
        self._files.commit_unobserved()


def _raise_write_failed(reason: Failure) -> None:
    reason.trap(WriteFailed)
    raise WriteFailed(f"failed persisting the change in the data directory: {reason.value}")
