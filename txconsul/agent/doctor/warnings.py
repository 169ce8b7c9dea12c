"""What an agent warns of in its log, and in the doctor for as long as it lasts."""

from __future__ import annotations

from twisted.logger import Logger

from txconsul.endpoints.operator.doctor.warnings import WARNINGS

_log = Logger("txconsul.agent")


class AgentWarnings:
    """The doctor gets only the codes, and has its own words for them. Paths and IDs are only in the log."""

    def __init__(self) -> None:
        self._texts: dict[str, str] = {}

    @property
    def codes(self) -> tuple[str, ...]:
        """The codes of the present warnings."""
        return tuple(self._texts)

    def add(self, code: str, text: str) -> None:
        """
        Start a warning, and log its text unless that is the same as before.

        @param code: one of L{WARNINGS}.
        """
        assert code in WARNINGS, code
        if self._texts.get(code) != text:
            self._texts[code] = text
            _log.warn("{text}", text=text)

    def remove(self, code: str) -> None:
        """End a warning, if there is one."""
        self._texts.pop(code, None)
