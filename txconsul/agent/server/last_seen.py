"""
C{server_rejoin_age_max}: a server that was away for too long must not rejoin by mistake.

It may still have nodes, services and gossip keys that the others deleted long ago. But its data may also be the only
copy, so the operator decides.

Source: Consul's documentation of C{server_rejoin_age_max}; the file has Consul's name and format.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import TxconsulError, error_text
from txconsul.language.duration import SECOND, format_duration
from txconsul.metrics.jobs import Job
from txconsul.remedies.data_directory import ANY_SERVER, AgentFacts, return_after_absence
from txconsul.storage.directory import replace_text
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import Files, disk_failure
from txconsul.system.owners import explain_denial
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two writes.
WRITE_SECONDS = 3600.0

_log = Logger("txconsul.server")


class AwayTooLong(TxconsulError):
    """The server was away for too long; the text says what to do."""


class _Metadata(msgspec.Struct):
    """@ivar last_seen_unix: in seconds since 1970."""

    last_seen_unix: int


def last_seen_file(configuration: AgentConfiguration) -> Path | None:
    """The path of the file; None for clients, and without a data directory."""
    if not configuration.server or configuration.dev_mode or not configuration.data_dir:
        return None
    return Path(configuration.data_dir, "server_metadata.json")


def check_last_seen(configuration: AgentConfiguration, now: float, agent: AgentFacts = ANY_SERVER) -> None:
    """
    Check whether this server may rejoin.

    @param now: seconds since 1970.
    @param agent: decides the remedy in the error.
    @raise AwayTooLong: it may not.
    @raise DiskFailed: neither the file nor the time of its last change can be read.
    """
    path = last_seen_file(configuration)
    if path is None:
        return
    try:
        last_seen = _read_last_seen(path)
    except FileNotFoundError:  # the first start
        return
    except OSError as error:
        raise disk_failure(error, str(path)) from None
    age_max = configuration.server_rejoin_age_max
    if last_seen < now - age_max:
        raise AwayTooLong(
            "refusing to rejoin cluster because server has been offline for more than the configured "
            f"server_rejoin_age_max ({format_duration(int(age_max * SECOND))}). "
            + return_after_absence(agent, str(path))
        )


def _read_last_seen(path: Path) -> float:
    """
    The time in the file. For a damaged file it is the time of its last change, so that the limit still applies.

    @raise OSError: that cannot be read either.
    """
    modified = path.stat().st_mtime
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Metadata).last_seen_unix
    except PermissionError:
        _log.warn("{error}", error=explain_denial(path))
        return modified
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        _log.warn("{path} is damaged, and is written again: {error}", path=str(path), error=error)
        return modified


class LastSeen(PeriodicService):
    """Writes the time to the file, at the start and then periodically."""

    def __init__(
        self, path: Path, now_utc: Callable[[], float], clock: IReactorTime, worker: Worker, files: Files | None = None
    ) -> None:
        """@param worker: runs what blocks. It is not closed."""
        super().__init__(clock, WRITE_SECONDS, "Updating server_metadata.json has stopped")
        self._path = path
        self._now_utc = now_utc
        self._worker = worker
        self._files = files
        self._job = Job("server_metadata", clock.seconds)
        self.jobs = [self._job]

    def _act(self) -> Deferred[None]:
        content = msgspec.json.encode(_Metadata(int(self._now_utc()))).decode()
        return self._job.track(self._worker.run(replace_text, self._path, content, self._files)).addErrback(
            lambda reason: self._log.error("Cannot update server_metadata.json: {error}", error=error_text(reason))
        )
