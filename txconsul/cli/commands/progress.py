"""Shows the progress of a long command."""

from __future__ import annotations

import time

from txconsul.cli.command_call import Call

#: Seconds between two lines.
_SECONDS = 2.0


class ProgressLines:
    """Writes a line to standard error now and then; by default only if L{Call.shows_progress}."""

    def __init__(self, call: Call, *, always: bool = False) -> None:
        self._call = call
        self._is_shown = always or call.shows_progress
        self._last = time.monotonic()

    def print(self, text: str) -> None:
        """Write this line if one is due."""
        if self._is_shown and time.monotonic() - self._last >= _SECONDS:
            self._last = time.monotonic()
            self._call.print_error(text)

    def show_check(self, kind: str, done: int, total: int) -> None:
        """Write a line about a snapshot if one is due; see L{txconsul.features.doctor.object_check.check.Progress}."""
        self.print(f"Checking {kind} {done} of {total}" if kind else f"Loading the snapshot: {done} %")
