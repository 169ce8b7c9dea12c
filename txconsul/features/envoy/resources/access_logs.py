"""
Access logs: a line for each request or TCP connection, and for each connection that no filter chain accepts.

Only Envoy knows whether it can open a file, and which variables it has. It rejects a listener with a log that it cannot
write, so L{LogSearch} makes a replacement.

A file's directory must exist. Envoy reopens the file on C{SIGUSR1}. A change applies to new connections.

Source: Consul's documentation of access logs; Envoy's API reference.
"""

from __future__ import annotations

import json
from itertools import chain, combinations, islice

from msgspec.structs import replace

from txconsul.connect.envoy_validation import access_logs_problem
from txconsul.connect.proxies.envoy_protobuf import (
    Message,
    Prebuilt,
    declare,
    delimited,
    prebuilt,
    split_fields,
    typed,
)
from txconsul.features.envoy.resources.bootstrap.access_log import DEFAULT_FORMAT
from txconsul.features.envoy.resources.resource import OptionalLog, Resource, resource_content
from txconsul.records.catalog.services import AccessLogsConfig

declare("""
Listener: 22 access_log AccessLog*
TcpProxy: 5 access_log AccessLog*
HttpConnectionManager: 13 access_log AccessLog*
AccessLog: 1 name, 2 filter AccessLogFilter, 4 typed_config Any
AccessLogFilter: 9 response_flag_filter ResponseFlagFilter
ResponseFlagFilter: 1 flags *
FileAccessLog = envoy.extensions.access_loggers.file.v3.FileAccessLog: 1 path, 5 log_format LogFormat
StdoutAccessLog = envoy.extensions.access_loggers.stream.v3.StdoutAccessLog: 1 log_format LogFormat
StderrAccessLog = envoy.extensions.access_loggers.stream.v3.StderrAccessLog: 1 log_format LogFormat
LogFormat: 2 json_format Struct, 5 text_format_source DataSource
""")

_FILTER_LOG, _LISTENER_LOG = "Consul Listener Filter Log", "Consul Listener Log"
_SINKS = {"": "StdoutAccessLog", "stdout": "StdoutAccessLog", "stderr": "StderrAccessLog", "file": "FileAccessLog"}
#: Envoy's flag for a connection without a matching filter chain.
_NO_ROUTE = "NR"
#: How these logs start in protobuf: with their names.
_ENCODED_NAMES = tuple([delimited(1, name.encode()) for name in (_FILTER_LOG, _LISTENER_LOG)])
#: The numbers of the fields from a listener to the settings of its filters: C{filter_chains} or
#: C{default_filter_chain}, C{filters}, C{typed_config}, C{value}.
_PATH_TO_FILTERS = ((3, 25), (3,), (4,), (2,))
#: After so many attempts, all optional logs are left out. Five logs have that many smaller combinations.
_ATTEMPTS_MAX = 30


def usable_access_logs(logs: AccessLogsConfig) -> tuple[AccessLogsConfig | None, str]:
    """Return the settings that apply, or None for no logs, and a problem for the agent's log."""
    if not logs.enabled:
        return None, ""
    if logs.type not in _SINKS or (logs.type == "file" and not logs.path):
        return None, "AccessLogs has no effect: Type must be stdout, stderr, or file with a Path"
    if problem := access_logs_problem(logs):
        return replace(logs, json_format="", text_format=""), f"AccessLogs.{problem}; the default format is used"
    return logs, ""


def filter_access_logs(logs: AccessLogsConfig | None) -> list[Message]:
    """The C{access_log} of a TCP proxy or an HTTP connection manager."""
    return [] if logs is None else [_access_log(logs, _FILTER_LOG)]


def listener_access_logs(logs: AccessLogsConfig | None) -> list[Message]:
    """The C{access_log} of a listener."""
    return [] if logs is None or logs.disable_listener_logs else [_access_log(logs, _LISTENER_LOG)]


def _access_log(logs: AccessLogsConfig, name: str) -> Prebuilt:
    log_format: Message = {"json_format": json.loads(logs.json_format) if logs.json_format else DEFAULT_FORMAT}
    if logs.text_format and not logs.json_format:
        log_format = {"text_format_source": {"inline_string": logs.text_format.removesuffix("\n") + "\n"}}
    path = {"path": logs.path} if logs.type == "file" else {}
    log_filter = {"response_flag_filter": {"flags": [_NO_ROUTE]}} if name == _LISTENER_LOG else None
    config = typed(_SINKS[logs.type], log_format=log_format, **path)
    return prebuilt("AccessLog", {"name": name, "filter": log_filter, "typed_config": config})


class LogSearch:
    """
    Finds the fewest logs without which Envoy accepts a listener. Those of C{AccessLogs} count as one.

    Envoy keeps its earlier listener during the attempts, and the first that it accepts is the last.

    @ivar original: the listener with all its logs.
    @ivar resource: the listener of the present attempt.
    @ivar is_accepted: whether Envoy has accepted that.
    """

    def __init__(self, original: Resource) -> None:
        self.original = self.resource = original
        self.is_accepted = False
        self._left_out: tuple[OptionalLog | None, ...] = ()
        has_own = any(name in original.data for name in _ENCODED_NAMES)
        logs = (*original.optional_logs, *([None] if has_own else []))  # None stands for those of AccessLogs
        subsets = chain.from_iterable(combinations(logs, count) for count in range(1, len(logs)))
        self._attempts = chain(islice(subsets, _ATTEMPTS_MAX), [logs] if logs else [])

    def try_next(self) -> bool:
        """
        Leave out other logs; return False if nothing is left to try. This works on the listener's bytes, so that none
        has to be built twice or kept as a message.
        """
        content = resource_content(self.original)
        for logs in self._attempts:
            log_prefixes = tuple(start for log in logs for start in (_ENCODED_NAMES if log is None else [log.data]))
            remaining = _remove_logs(content, _PATH_TO_FILTERS, log_prefixes)
            if remaining != content:
                self.resource, self.is_accepted, self._left_out = self.original.with_content(remaining), False, logs
                return True
        return False

    def problems(self) -> list[str]:
        """Return a sentence for each log of an extension that is left out, once Envoy has accepted the rest."""
        logs = filter(None, self._left_out if self.is_accepted else ())
        return [f"Envoy rejects {log.title}, so that log is left out" for log in logs]


def _remove_logs(message: bytes, path: tuple[tuple[int, ...], ...], starts: tuple[bytes, ...]) -> bytes:
    kept = []
    for number, value, field in split_fields(message):
        if path and number in path[0]:
            kept.append(delimited(number, _remove_logs(value, path[1:], starts)))
        elif not value.startswith(starts):
            kept.append(field)
    return b"".join(kept)
