"""What an agent warns of in its log, and in the doctor for as long as it lasts."""

from __future__ import annotations

from collections.abc import Iterable

from twisted.logger import Logger

from txconsul.records.operator.client_problems import ACLS_NOT_ENABLED, ACLS_OFF

_log = Logger("txconsul.agent")


class AgentWarnings:
    """
    Keeps the warnings that apply to an agent now, each under a code, and logs them.

    The doctor gets only the codes, and has its own text for each code. So paths and IDs appear only in the log.

    @ivar unapplied_settings: the keys of the changed settings that need a restart. The doctor gets these too.
    @ivar former_transports: by link, the transports of an earlier start that are not given now. The doctor reports
        them only while such a link has a problem.
    """

    def __init__(self, of_settings: Iterable[str] = ()) -> None:
        """Begin with the codes of the configuration's warnings, whose texts the agent logs at its start."""
        self._texts: dict[str, str] = dict.fromkeys(sorted(of_settings), "")
        self.unapplied_settings: tuple[str, ...] = ()
        self.former_transports: dict[str, str] = {}

    @property
    def codes(self) -> tuple[str, ...]:
        """Return the codes of the present warnings. C{acls-off} replaces C{acls-not-enabled}, since it says more."""
        return tuple(code for code in self._texts if code != ACLS_NOT_ENABLED or ACLS_OFF not in self._texts)

    def add(self, code: str, text: str = "") -> None:
        """
        Start or update the warning C{code}. C{text} is logged, unless the warning already has this text.

        @param code: a constant of L{txconsul.records.operator.client_problems}. The doctor must have words for it.
        @param text: empty if the caller has logged the warning.
        """
        if self._texts.get(code) != text:
            self._texts[code] = text
            if text:
                _log.warn("{text}", text=text)

    def remove(self, code: str) -> None:
        """End the warning C{code}, so that the doctor no longer reports it. Do nothing if it is not present."""
        self._texts.pop(code, None)
