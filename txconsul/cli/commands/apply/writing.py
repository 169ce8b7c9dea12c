"""Makes the changes of a run."""

from collections.abc import Callable
from contextlib import suppress
from itertools import groupby

from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.commands.apply.findings import RunStopped, kind_of
from txconsul.cli.commands.apply.objects import SetChange
from txconsul.cli.commands.apply.record_update import RecordUpdate
from txconsul.cli.commands.apply.report import counted, one_line
from txconsul.cli.interrupts import Interrupted, interruptible
from txconsul.cli.objects.datacenter_client import ClusterClient
from txconsul.errors import TxconsulError


def make_changes(
    cluster: ClusterClient,
    owner: str,
    changes: list[SetChange],
    updates: list[RecordUpdate],
    on_made: Callable[[SetChange], object],
    progress: Callable[[str], object],
) -> None:
    """
    Make changes in their order, and record them.

    @raise RunStopped: a write has failed, or a signal has come. The message says how far the run got.
    """
    own = {update.kind: update for update in updates if update.record.owner == owner}
    made, recording = 0, None
    try:
        with interruptible():
            for recording in updates:
                recording.begin()
            recording = None
            for kind, of_kind in groupby(changes, lambda change: change.target.kind):
                for change in kind.write(cluster, owner, list(of_kind)):
                    own[kind].note(change)
                    made += 1
                    on_made(change)
                    progress(f"Writing: {made} of {len(changes)}")
            for recording in updates:
                recording.end()
    except (Interrupted, TxconsulError, OSError) as error:
        unmade = [] if recording else changes[made:]
        if unmade and isinstance(error, ApiError | Interrupted | OSError):  # the last request may have taken effect
            kind = unmade[0].target.kind
            for change in unmade[: kind.CHANGES_PER_REQUEST]:
                if change.target.kind is kind:
                    own[kind].leave_pending(change)
        _end_all(updates)
        if isinstance(error, OSError):  # the output cannot be written
            raise
        place = f"the record {recording.record.key}: " if recording else f"{unmade[0]}: " if unmade else ""
        raise RunStopped(
            kind_of(error),
            f"{one_line(place + (str(error) or 'interrupted'))}\n"
            f"Stopped after {made} of {counted(len(changes), 'change')}."
            " Nothing is undone; the next run does the rest.",
        ) from None


def _end_all(updates: list[RecordUpdate]) -> None:
    """Record what a failed run has done, unless the agent cannot be reached, or another signal comes."""
    with suppress(Interrupted, ApiError), interruptible():
        for update in updates:
            with suppress(StatusError, RunStopped):
                update.end()
