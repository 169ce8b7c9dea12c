"""C{txconsul debug}: record an agent's state, log and metrics into an archive."""

from __future__ import annotations

import json
import os
import shutil
import tarfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from txconsul.cli.api_client import APIClient, ApiError, APIResponse
from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import Call, Failed, command, failing, failing_on_os_error
from txconsul.cli.commands.operator.raft_peers import peers_table
from txconsul.cli.files import check_replaceable, replacement
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.cli.interrupts import Interrupted, interruptible, sleep
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.flags import BOOL, DURATION, LIST, STRING, Flag
from txconsul.net.os_errors import file_error
from txconsul.system.process.lazy_imports import resolve_lazy_imports

#: What can be recorded; by default all.
TARGETS = ("metrics", "logs", "pprof", "host", "agent", "members")
#: Older names of targets.
_FORMER_NAMES = {"cluster": "members"}
_PROFILES = "pprof"
_STREAMED = ("metrics", "logs", _PROFILES)
_INTERVAL = 30 * SECOND
_DURATION = 300 * SECOND
#: Shorter times would burden the agent, or record nothing.
_INTERVAL_MIN = 5 * SECOND
_DURATION_MIN = 10 * SECOND
#: Added to the duration, so that the last interval is complete.
_GRACE = 2 * SECOND
_VERSION = 1
_EXTENSION = ".tar.gz"
#: For file names. It has no colons, since tar takes the part before a colon for a host.
_TIME = "%Y-%m-%dT%H-%M-%S"


@dataclass(frozen=True)
class CapturePlan:
    """
    What to record.

    @ivar output: the folder for the files.
    @ivar interval: nanoseconds, as C{duration}.
    """

    output: str
    targets: tuple[str, ...]
    interval: int
    duration: int

    def path(self, name: str) -> str:
        """The path of one of the files."""
        return os.path.join(self.output, name)


@command(
    Flag("capture", LIST, f"What to record: {', '.join(TARGETS)}. May be repeated; by default everything."),
    Flag("interval", DURATION, "Length of one interval; each has its own profiles.", default=_INTERVAL),
    Flag("duration", DURATION, "How long metrics and logs are recorded.", default=_DURATION),
    Flag("archive", BOOL, "Pack the files into one archive; otherwise they stay in a folder.", default=True),
    Flag("output", STRING, "`name` of the folder, and of the archive without its extension."),
    Flag("collect-garbage", BOOL, "Make a full garbage collection, and record what it frees. This pauses the agent."),
    Flag("since", STRING, "How far Consul's tool hcdiag looks back. Not available here."),
    *CLIENT_FLAGS,
    repeats_errors=True,
    error_prefix="==> Error parsing flags: ",
    arguments=Arguments(0, too_many="==> debug: Too many arguments provided, expected 0"),
)
def run(call: Call) -> None:
    """
    Usage: txconsul debug [options]

      Records an agent's configuration, host, members, metrics and its log at level
      trace into one archive, to find faults. An interrupt ends the recording, and
      the archive has what was recorded until then.

          $ txconsul debug
          $ txconsul debug -duration=1m -interval=20s -capture=logs -capture=metrics

      The agent's answers contain no tokens and keys, but its log may: read the
      archive before you give it to others.

      Profiles (pprof) need enable_debug in the agent's configuration, or ACLs and
      a token with operator:read. 'go tool pprof' reads them. -collect-garbage needs
      the same, but with operator:write, and works once a minute.
    """
    resolve_lazy_imports()
    try:
        with interruptible():
            record(call, sleep)
    except Interrupted:
        raise Failed("==> interrupted") from None
    except Failed as error:
        raise Failed(f"==> {error}") from None


def record(call: Call, wait: Callable[[float], object]) -> None:
    """
    Record what the flags ask for.

    @param wait: waits so many seconds.
    @raise Failed: the recording is not possible.
    @raise Interrupted: a signal came before the recording started, or while the archive was written.
    """
    client = call.client()
    with failing("Capture validation failed", Failed):
        recording, version = _prepare(call, client)
    archived = call.flags["archive"]
    name = recording.output + (_EXTENSION if archived else "")
    call.print("==> Starting debugger and capturing static information...")
    call.print(f"     Agent Version: '{version}'")
    call.print(f"          Interval: '{format_duration(recording.interval)}'")
    call.print(f"          Duration: '{format_duration(recording.duration - _GRACE)}'")
    call.print(f"            Output: '{name}'")
    call.print(f"           Capture: '{', '.join(recording.targets)}'")
    capture_static(call, client, recording)
    if call.flags["collect-garbage"]:
        capture_garbage(call, client, recording)
    if any(target in recording.targets for target in _STREAMED):
        capture_streams(call, recording, wait)
    index = {
        "Version": _VERSION,
        "AgentVersion": version,
        "Interval": format_duration(recording.interval),
        "Duration": format_duration(recording.duration),
        "Targets": recording.targets,
    }
    try:
        with open(recording.path("index.json"), "w", encoding="utf-8") as file:
            json.dump(index, file, indent="\t")
    except OSError as error:
        reason = file_error(error, recording.path("index.json"))
        raise Failed(f"Error creating index document: {reason}") from None
    capture_peers(call, client, recording)
    if archived:
        pack(recording.output, name)
    call.print(f"    Saved debug archive: {name}")


def _prepare(call: Call, client: APIClient) -> tuple[CapturePlan, str]:
    """
    Check the flags and the agent, and make the folder.

    @return: what to record, and the agent's version.
    @raise Failed: the recording is not possible.
    """
    interval, duration = call.flags["interval"], call.flags["duration"]
    if duration < _DURATION_MIN:
        raise Failed(f"duration must be longer than {format_duration(_DURATION_MIN)}")
    if interval < _INTERVAL_MIN:
        raise Failed(f"interval must be longer than {format_duration(_INTERVAL_MIN)}")
    if duration < interval:
        duration_text, interval_text = format_duration(duration), format_duration(interval)
        raise Failed(f"duration ({duration_text}) must be longer than interval ({interval_text})")
    if call.flags["since"]:
        raise Failed("-since needs hcdiag, which txconsul does not have")
    try:
        agent = client.call("GET", "/v1/agent/self").fields()
    except ApiError as error:
        raise Failed(f"error querying target agent: {error}. verify connectivity and agent address") from None
    config, debug_config = (agent.get(name) for name in ("Config", "DebugConfig"))
    version = config.get("Version") if isinstance(config, dict) else None
    if not isinstance(version, str):
        raise Failed("agent response did not contain version key")
    requested_targets = call.flags["capture"] or list(TARGETS)
    for target in requested_targets:
        if target not in TARGETS and target not in _FORMER_NAMES:
            raise Failed(f"target not found: {target}")
    targets = tuple(dict.fromkeys(_FORMER_NAMES.get(target, target) for target in requested_targets))
    allowed = isinstance(debug_config, dict) and (debug_config.get("EnableDebug") or debug_config.get("ACLsEnabled"))
    if _PROFILES in targets and not allowed:
        call.print_error(
            "[WARN] Unable to capture pprof. Set enable_debug to true on target agent to enable profiling."
        )
        targets = tuple([target for target in targets if target != _PROFILES])
    output = os.path.normpath(call.flags["output"] or f"consul-debug-{time.strftime(_TIME, time.localtime())}")
    if os.path.exists(output):
        raise Failed(f"output directory already exists: {output}")
    if call.flags["archive"]:
        with failing(f"cannot write {output}{_EXTENSION}", OSError):
            check_replaceable(output + _EXTENSION)
    try:
        os.makedirs(output, mode=0o755)
    except OSError as error:
        raise Failed(f"could not create output directory: {file_error(error, output, 'mkdir')}") from None
    return CapturePlan(output, targets, interval, duration + _GRACE), version


def pack(folder: str, name: str) -> None:
    """
    Write a compressed archive of a folder, and then remove the folder.

    @raise Failed: the archive cannot be written. Then the folder stays.
    """
    with failing_on_os_error("Archive creation failed"):
        with replacement(name) as file, tarfile.open(name, "w:gz", file) as archive:
            archive.add(folder, os.path.basename(os.path.normpath(folder)))
        shutil.rmtree(folder)


#: Responses that do not change: target, path and parameters.
_STATIC: tuple[tuple[str, str, dict[str, str]], ...] = (
    ("host", "/v1/agent/host", {}),
    ("agent", "/v1/agent/self", {}),
    ("members", "/v1/agent/members", {"wan": "1"}),
)
#: Responses that continue until they are ended: target, file, path and parameters.
_STREAMS: tuple[tuple[str, str, str, dict[str, str]], ...] = (
    ("logs", "consul.log", "/v1/agent/monitor", {"loglevel": "TRACE"}),
    ("metrics", "metrics.json", "/v1/agent/metrics/stream", {}),
)
#: Profiles of each interval. The CPU profile is a single one for the whole duration.
_PROFILE_NAMES = ("heap", "goroutine")
#: The name of an interval's folder.
_FOLDER = "%Y-%m-%dT%H-%M-%SZ"
#: Seconds to wait for the last bytes of a stream.
_LAST_SECONDS = 2.0


def capture_static(call: Call, client: APIClient, recording: CapturePlan) -> None:
    """Record the host, the agent and the members. A request that fails is reported and left out."""
    for target, path, params in _STATIC:
        if target not in recording.targets:
            continue
        try:
            content = client.call("GET", path, params).json()
            with open(recording.path(f"{target}.json"), "w", encoding="utf-8") as file:
                json.dump(content, file, indent="\t", ensure_ascii=False)
        except ApiError as error:
            call.print_error(f"Static capture failed: {target}: {error}")
        except OSError as error:
            call.print_error(f"Static capture failed: {file_error(error, recording.path(f'{target}.json'))}")


def capture_garbage(call: Call, client: APIClient, recording: CapturePlan) -> None:
    """Let the agent make a full collection, and record what it has freed. A failure is reported and left out."""
    name = recording.path("garbage.txt")
    call.print("==> Making a full garbage collection, which pauses the agent...")
    try:
        response = client.call("GET", "/debug/pprof/garbage", {"debug": "1"})
        with open(name, "wb") as file:
            file.writelines(response.pieces())
    except ApiError as error:
        call.print_error(f"Garbage capture failed: {error}. It needs operator:write, or enable_debug without ACLs")
    except OSError as error:
        call.print_error(f"Garbage capture failed: {file_error(error, name)}")


def capture_streams(call: Call, recording: CapturePlan, wait: Callable[[float], object]) -> None:
    """
    Record logs, metrics and profiles, for the recording's duration or until a signal.

    @param wait: waits so many seconds.
    """
    streams = [
        _Stream(call.client(), recording.path(name), path, params)
        for target, name, path, params in _STREAMS
        if target in recording.targets
    ]
    wants_profiles = "pprof" in recording.targets
    if wants_profiles:
        cpu_seconds = str(int(recording.duration / SECOND - _LAST_SECONDS))  # the agent sends it as a whole, at its end
        streams.append(
            _Stream(call.client(), recording.path("profile.prof"), "/debug/pprof/profile", {"seconds": cpu_seconds})
        )
    call.print(f"==> Beginning capture interval {_timestamp()} (0)")
    error_message = ""
    try:
        for stream in streams:
            stream.start()
        for count, seconds in enumerate(_intervals(recording)):
            if wants_profiles:
                streams += _start_profiles(call, recording)
            call.print(f"==> Capture successful {_timestamp()} ({count})")
            wait(seconds)
    except Interrupted:
        error_message = "stopping collection due to shutdown signal"
    for stream in streams:
        stream.end()
        error_message = error_message or stream.error_message
    if error_message:
        call.print_error(f"==> Error encountered during collection: {error_message}")


def _start_profiles(call: Call, recording: CapturePlan) -> list[_Stream]:
    """Start the profiles of one interval, in a folder of its own."""
    folder = recording.path(time.strftime(_FOLDER, time.gmtime()))
    try:
        os.makedirs(folder, mode=0o755, exist_ok=True)
    except OSError as error:
        call.print_error(f"Profiles cannot be written: {file_error(error, folder, 'mkdir')}")
        return []
    streams = [_Stream(call.client(), f"{folder}/{name}.prof", f"/debug/pprof/{name}", {}) for name in _PROFILE_NAMES]
    for stream in streams:
        stream.start()
    return streams


def _intervals(recording: CapturePlan) -> Iterator[float]:
    """The lengths of the intervals in seconds. The last one may be shorter."""
    remaining = recording.duration
    while remaining > 0:
        yield min(recording.interval, remaining) / SECOND
        remaining -= recording.interval


def _timestamp() -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime())


class _Stream(threading.Thread):
    """
    Copies a long response into a file.

    @ivar error_message: the error, or an empty string.
    """

    def __init__(self, client: APIClient, name: str, path: str, params: dict[str, str]) -> None:
        super().__init__(daemon=True)
        self._client = client
        self._name = name
        self._path = path
        self._params = params
        self._response: APIResponse | None = None
        self._ended = False
        self.error_message = ""

    def run(self) -> None:
        """Send the request, and write the response body to the file until it ends."""
        try:
            response = self._client.call("GET", self._path, self._params)
            self._response = response
            with open(self._name, "wb") as file:
                for piece in response.pieces():
                    file.write(piece)
        except ApiError as error:
            if not self._ended:
                self.error_message = str(error)
        except OSError as error:
            self.error_message = file_error(error, self._name)

    def end(self) -> None:
        """Stop copying."""
        self._ended = True
        if self._response is not None:
            self._response.interrupt()
        self.join(_LAST_SECONDS)


def capture_peers(call: Call, client: APIClient, recording: CapturePlan) -> None:
    """Write the table of C{txconsul operator raft list-peers}, into a file with the name that Consul gives it."""
    name = recording.path("listpeers.json")
    try:
        configuration = client.call("GET", "/v1/operator/raft/configuration").fields()
        with open(name, "w", encoding="utf-8") as file:
            file.write(peers_table(configuration))
    except ApiError as error:
        call.print_error(f"Raft list peers capture failed: Failed to retrieve raft configuration: {error}")
    except OSError as error:
        reason = file_error(error, name)
        call.print_error(f"Raft list peers capture failed: failed to create listpeers file: {reason}")
