"""C{txconsul exec}: run a command on many nodes, and show its output."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

from txconsul.cli import kv_requests
from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.argument_bytes import require_utf8
from txconsul.cli.arguments import PROGRAM
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.commands.event import FILTER_FLAGS, agent_filters
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.cli.input_data import load_source
from txconsul.cli.interrupts import Interrupted, interruptible
from txconsul.cli.sessions import TTL_SECONDS, ExecSession, exec_folder
from txconsul.client.errors import ClientError
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.flags import BOOL, DURATION, STRING, Flag
from txconsul.records.codec import json as go_json
from txconsul.records.codec.apipath import api_path, key_path
from txconsul.records.remote_exec import (
    ACK,
    COMMAND_EVENT,
    EXIT,
    JOB,
    OUTAGE_SECONDS,
    OUTPUT,
    OVERDUE_SECONDS,
    RETRY_SECONDS,
    CommandSpec,
)
from txconsul.system.process.lazy_imports import resolve_lazy_imports

_BAD_EXIT = 2
_SESSION_ENDED = "Failed to read results: the session has ended, or its keys were deleted or may not be read"


@command(
    *FILTER_FLAGS,
    Flag("prefix", STRING, "Prefix of the keys for the command and its output.", default="_rexec"),
    Flag("shell", BOOL, "Let a shell run the command.", default=True),
    Flag(
        "wait",
        DURATION,
        "End after so long without new output. While the command still runs somewhere: twice as long, "
        f"plus {OVERDUE_SECONDS:g} seconds.",
        default=2 * SECOND,
    ),
    Flag(
        "wait-repl",
        DURATION,
        "Wait so long before the event that starts the command, until all servers have the command.",
        default=SECOND // 5,
    ),
    Flag("verbose", BOOL, "Show each step."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=PROGRAM,
)
def run(call: Call) -> int | None:
    """
    Usage: txconsul exec [options] [-|command...]

      Runs a command on all agents of a datacenter, or on those with matching nodes,
      services and tags, and shows its output. With "-" the command is a script from
      standard input.

          $ txconsul exec -service=web uptime

      Agents take part only if their configuration has disable_remote_exec = false.
      The exit status is 2 if the command failed somewhere, or did not end in time.
      With -node, -service or -tag, it is also 2 if no agent has answered.

      The command continues during an election. The agents end it when you interrupt
      txconsul exec, or when its session ends. The exit status is then 1.
    """
    require_utf8([*call.rest, call.flags["prefix"]])
    spec = _command_spec(call)
    if spec is None:
        call.print_error("Must specify a command to execute\n")
        return SHOW_HELP
    filters = agent_filters(call)
    client = call.client()
    config = client.call("GET", "/v1/agent/self", error_prefix="Error querying Consul agent").fields().get("Config")
    config = config if isinstance(config, dict) else {}
    session = ExecSession(call)
    resolve_lazy_imports()
    with interruptible() as interruptions:
        try:
            with failing("Failed to create session", ApiError, ClientError):
                id = session.open(_session_fields(call, client, config))
            call.print_verbose(f"Created remote execution session: {id}")
            return _run_job(call, client, id, spec, filters)
        except Interrupted:
            raise Failed("Interrupted by a signal") from None
        finally:
            interruptions.ignore()
            session.end(call.flags["prefix"])


def _command_spec(call: Call) -> CommandSpec | None:
    """The command for the agents; None where the arguments have none."""
    wait: int = call.flags["wait"]
    line = " ".join(call.rest)
    if line == "-":
        if not call.flags["shell"]:
            raise Failed("Cannot configure -shell=false when reading from stdin")
        script = load_source("-", call.stdin)
        return CommandSpec(script=script, wait=wait) if script else None
    if not line:
        return None
    return (
        CommandSpec(command=line, wait=wait) if call.flags["shell"] else CommandSpec(args=tuple(call.rest), wait=wait)
    )


def _session_fields(call: Call, client: APIClient, agent_config: dict[str, object]) -> dict[str, object]:
    """
    Describe a session whose keys are deleted with it. In another datacenter it belongs to the node of a server there,
    since the agent's own node is not in that catalog.

    @raise ApiError: there is no such server.
    """
    session: dict[str, object] = {"Name": "Remote Exec", "Behavior": "delete"}
    datacenter = call.flags["datacenter"]
    if datacenter and datacenter != agent_config.get("Datacenter"):
        call.print_verbose("Remote exec in foreign datacenter, using Session TTL")
        node = _find_server(client)
        call.print_verbose(f"Binding session to remote node {node}@{datacenter}")
        name = f"Remote Exec via {agent_config.get('NodeName', '')}@{agent_config.get('Datacenter', '')}"
        session |= {"Name": name, "Node": node, "Checks": []}
    return session


def _find_server(client: APIClient) -> str:
    """
    The node of a server in another datacenter.

    @raise ApiError: there is none.
    """
    problem = "Failed to find Consul server in remote datacenter"
    servers = client.call("GET", "/v1/health/service/consul", {"passing": "1"}, error_prefix=problem).objects()
    node = servers[0].get("Node") if servers else None
    if not isinstance(node, dict) or not node.get("Node"):
        raise ApiError(problem)
    return str(node["Node"])


def _run_job(call: Call, client: APIClient, session: str, spec: CommandSpec, filters: dict[str, str]) -> int:
    prefix = call.flags["prefix"]
    folder = exec_folder(prefix, session)
    job = f"{folder}/{JOB}"
    with failing("Failed to create job file", ApiError):
        if not kv_requests.put(client, job, go_json.encode(spec), {"acquire": session}):
            raise ApiError(f"failed to acquire key {job}")
    call.print_verbose("Uploaded remote execution spec")
    time.sleep(max(0.0, call.flags["wait-repl"] / SECOND))
    payload = {"Prefix": prefix, "Session": session}
    event = client.call(
        "PUT", api_path("/v1/event/fire", COMMAND_EVENT), filters, body=payload, error_prefix="Failed to fire event"
    ).fields()
    call.print_verbose(f"Fired remote execution event: {event.get('ID', '')}")
    results = OutputPrinter(call, client, f"{folder}/")
    started_at = time.monotonic()
    results.follow(call.flags["wait"] / SECOND)
    call.print(f"{results.exited} / {results.acknowledged} node(s) completed / acknowledged")
    call.print_verbose(f"Completed in {time.monotonic() - started_at:.2f} seconds")
    if not (results.acknowledged or results.exited):
        hint = "Check the filters, -wait" if filters else "Check -wait"
        call.print_error(
            f"{'Error' if filters else 'Warning'}: no agent has answered."
            f" {hint}, and that the agents have disable_remote_exec = false."
        )
        return _BAD_EXIT if filters else 0  # scripts rely on Consul's status
    for node in sorted(results.running):
        call.print_error(f"Error: {node} has stopped reporting. The command may still run there.")
    return _BAD_EXIT if results.failed or results.running else 0


#: Each request for new keys waits at most so long, so that a delay by an election is noticed.
_WAIT_SECONDS_MAX = 2.0
#: How much longer to wait after a delay, since agents may still be repeating their acknowledgements.
_RECOVERY_SECONDS = 5.0


class OutputPrinter:
    """
    Shows the output as it arrives.

    @ivar acknowledged: how many agents have started the command.
    @ivar exited: on how many it has ended.
    @ivar failed: on how many it has ended with another status than 0.
    @ivar running: the nodes that have started it, and have not reported its end.
    """

    def __init__(self, call: Call, client: APIClient, directory: str) -> None:
        """@param directory: the prefix of the keys, with a slash at its end."""
        self.acknowledged = self.exited = self.failed = 0
        self.running: set[str] = set()
        self._call = call
        self._client = client
        self._directory = directory
        self._seen: set[str] = set()
        self._index = 0

    def follow(self, quiet: float) -> None:
        """
        Show output until there is none for some time. Time in which the servers do not respond is not counted.

        @param quiet: the seconds of C{-wait}.
        @raise Failed: the session has ended, a request is refused, or requests fail for too long.
        """
        silent_seconds = grace = 0.0
        while (remaining := quiet + (quiet + OVERDUE_SECONDS if self.running else grace) - silent_seconds) > 0:
            wait_seconds, started_at = min(remaining, _WAIT_SECONDS_MAX), time.monotonic()
            has_new_keys = self._poll(wait_seconds)
            elapsed = time.monotonic() - started_at
            silent_seconds = 0.0 if has_new_keys else silent_seconds + min(elapsed, max(wait_seconds, 0.001))
            if elapsed >= wait_seconds + RETRY_SECONDS:
                grace = _RECOVERY_SECONDS

    def _poll(self, seconds: float) -> bool:
        """
        Wait at most C{seconds} for new keys, and print what they report.

        @return: whether there were new keys.
        """
        keys = _retry(partial(self._list_keys, seconds), "Failed to read results")
        if self._directory + JOB not in keys:
            raise Failed(_SESSION_ENDED)
        new_keys = [key for key in keys if key not in self._seen]
        self._seen.update(new_keys)
        for key in sorted(new_keys, key=lambda key: key.endswith(f"/{EXIT}")):  # by its name, it precedes the output
            self._show_key(key)
        return any(key != self._directory + JOB for key in new_keys)

    def _list_keys(self, seconds: float) -> list[str]:
        wait = format_duration(max(1, int(seconds * 1000)) * SECOND // 1000)
        params = {"keys": "", "consistent": "", "wait": wait, **({"index": str(self._index)} if self._index else {})}
        response = self._client.call("GET", key_path(self._directory), params, allowed=(200, 404))
        keys = response.json() if response.status == 200 else response.read() and []
        self._index = response.index
        return [key for key in keys or () if isinstance(key, str)]

    def _show_key(self, key: str) -> None:
        name = key.removeprefix(self._directory)
        node, _, kind = name.rpartition("/")
        if name == JOB:
            return
        if kind == ACK and node:
            self.acknowledged += 1
            self.running.add(node)
            self._call.print_verbose(_prefix_lines("==>", node, b"acknowledged"))
        elif kind == EXIT and node:
            self._show_exit(node, key)
        elif node.endswith(f"/{OUTPUT}"):
            self._show_output(node.removesuffix(f"/{OUTPUT}"), key)
        else:
            self._call.print_error(f"Unknown key '{name}', ignoring.")

    def _show_exit(self, node: str, key: str) -> None:
        value = self._read_value(key)
        try:
            code = int(value)
        except ValueError:
            self._call.print_error(f"Failed to parse exit code '{value.decode('utf-8', 'replace')}'")
            return
        self.exited += 1
        self.running.discard(node)
        self.failed += code != 0
        self._call.print(_prefix_lines("==>", node, f"finished with exit code {code}".encode()))

    def _show_output(self, node: str, key: str) -> None:
        value = self._read_value(key)
        if value:
            self._call.print(_prefix_lines("   ", node, value))
        else:
            self._call.print_verbose(_prefix_lines("==>", node, b"heartbeat received"))

    def _read_value(self, key: str) -> bytes:
        fetch = partial(kv_requests.fetch, self._client, key, consistent=True)
        entry = _retry(fetch, f"Failed to read key '{key}'")
        if entry is None:
            raise Failed(_SESSION_ENDED)
        return entry.value


def _retry[T](read: Callable[[], T], error_prefix: str) -> T:
    """
    Repeat a read during an outage of the servers. If the agent is away, repeat it only for the session's TTL.

    @raise Failed: it is refused, or fails for too long.
    """
    failed_at = None
    while True:
        try:
            return read()
        except ApiError as error:
            failed_at = time.monotonic() if failed_at is None else failed_at
            retry_limit_seconds = OUTAGE_SECONDS if isinstance(error, StatusError) else TTL_SECONDS
            is_refused = error.status < 500 and error.status != 429
            if is_refused or time.monotonic() - failed_at >= retry_limit_seconds:
                raise Failed(f"{error_prefix}: {error}") from None
        time.sleep(RETRY_SECONDS)


def _prefix_lines(arrow: str, node: str, text: bytes) -> bytes:
    """A string with the node's name before each line."""
    prefix = f"{arrow} {node}: ".encode()
    return b"\n".join([prefix + line for line in text.split(b"\n")]).rstrip()
