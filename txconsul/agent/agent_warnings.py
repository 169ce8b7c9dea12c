"""What an agent warns of in its log, and in the doctor for as long as it lasts."""

from __future__ import annotations

from twisted.logger import Logger

from txconsul.methods.operator.doctor.warnings import WARNINGS

_log = Logger("txconsul.agent")


class AgentWarnings:
    """
    Keeps the warnings that apply to an agent now, each under a code, and logs them.

    The doctor gets only the codes, and has its own text for each code. So paths and IDs appear only in the log.

    @ivar unapplied_settings: the keys of the changed settings that need a restart. The doctor gets these too.
    """

    def __init__(self) -> None:
        """Begin with no warnings."""
        self._texts: dict[str, str] = {}
        self.unapplied_settings: tuple[str, ...] = ()

    @property
    def codes(self) -> tuple[str, ...]:
        """Return the codes of the present warnings."""
        return tuple(self._texts)

    def add(self, code: str, text: str) -> None:
        """
        Start or update the warning C{code}. C{text} is logged, unless the warning already has this text.

        @param code: one of L{WARNINGS}.
        """
        assert code in WARNINGS, code
        if self._texts.get(code) != text:
            self._texts[code] = text
            _log.warn("{text}", text=text)

    def remove(self, code: str) -> None:
        """End the warning C{code}, so that the doctor no longer reports it. Do nothing if it is not present."""
        self._texts.pop(code, None)
