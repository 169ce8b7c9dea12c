"""C{txconsul migrate check}."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import BinaryIO

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.progress import ProgressLines
from txconsul.cli.commands.snapshot.file import open_download, open_snapshot
from txconsul.cli.commands.snapshot.object_problems import format_problems, wrap
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS
from txconsul.errors import Corrupt
from txconsul.language.go.flags import LIST, Flag
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.operator.object_problems import DIFFERS, FAILS, ObjectProblem
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.remedies.first_start import replace_bootstrap
lazy from txconsul.cli.commands.migrate.configuration_files import bootstrap_problems, check_files
lazy from txconsul.features.doctor.object_check.snapshot_file import load_state, problems_of_state
lazy from txconsul.state.store import Store

#: The exit status if there are findings.
_HAS_FINDINGS = 2
#: A note names this many services.
_NAMES_MAX = 5


@command(
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    Flag("config-dir", LIST, "A folder with an agent's configuration files, which are checked too. May be repeated."),
    Flag("config-file", LIST, "The same for one file."),
    FORMAT_FLAG,
    arguments=1,
)
def run(call: Call) -> int:
    """
    Usage: txconsul migrate check [options] [FILE]

      Shows which objects of a Consul cluster would fail or differ in txconsul, and
      what to do. It loads a snapshot into memory, and builds each policy, auth
      method, certificate authority, prepared query, discovery chain and proxy.
      It changes nothing, and shows no secret. The exit status is 0 without
      findings, 2 with findings, and 1 if the snapshot cannot be read.

          $ txconsul migrate check -config-dir=/etc/consul.d consul.snap

      Without a file, it gets a snapshot from the agent at -http-addr, and contacts
      nothing else. Where ACLs are enabled the token needs management rights.

          $ txconsul migrate check -http-addr=10.0.0.1:8500
    """
    wants_json = call.wants_json()
    with _open(call) as (_, state):
        problems, notes = _check(call, state)
    if wants_json:
        findings = [
            {"Kind": item.kind, "Name": item.name, "Effect": item.effect, "Cause": item.cause, "Action": item.action}
            for item in problems
        ]
        call.print_json({"Findings": findings, "Notes": notes})
    else:
        call.print_lines(
            [*format_problems(problems), *(wrap(f"Note: {note}") for note in notes), "", _summary(problems)]
        )
    return _HAS_FINDINGS if problems else 0


def _open(call: Call) -> AbstractContextManager[tuple[SnapshotMeta, BinaryIO]]:
    if not call.rest:
        return open_download(call.client().call("GET", "/v1/snapshot", error_prefix="Error saving snapshot"))
    if call.rest[0].startswith(("http://", "https://")):
        raise Failed("Give the address of a running agent as -http-addr=ADDRESS")
    return open_snapshot(call.rest[0])


def _check(call: Call, state: BinaryIO) -> tuple[list[ObjectProblem], list[str]]:
    """Return the problems, those that fail first, and the notes."""
    paths, progress = [*call.flags["config-dir"], *call.flags["config-file"]], ProgressLines(call, always=True)
    configuration, problems = check_files(paths) if paths else (None, [])
    try:
        store = load_state(state, progress.show_check)
    except Corrupt as error:
        action = "If it is from Consul Enterprise or a later release, move the data through the HTTP API."
        refusal = ObjectProblem(kind="snapshot", effect=FAILS, cause=f"It cannot be restored: {error}", action=action)
        return [refusal, *problems], []
    problems += bootstrap_problems(configuration, len(store.catalog.service_nodes(SERVERS_SERVICE)[1]))
    problems += problems_of_state(store, configuration, progress.show_check)
    return sorted(problems, key=lambda problem: problem.effect != FAILS), [*_notes(store, bool(paths))]


def _notes(store: Store, has_files: bool) -> Iterator[str]:
    """Yield the differences that concern the whole cluster, and what was not checked."""
    servers = store.catalog.service_nodes(SERVERS_SERVICE)[1]
    versions = {(server.service_meta or {}).get("version", "") for server in servers}
    yield "Each agent needs a new data directory: see 'txconsul migrate copy'."
    if len(servers) > 1:
        yield replace_bootstrap(len(servers))
    if others := sorted({version or "an unknown version" for version in versions if not version.startswith("1.21.")}):
        yield f"Servers run {', '.join(others)}. Move by a snapshot: only Consul 1.21 can be mixed with txconsul."
    if _has_transparent_proxies(store):
        yield (
            "The mesh has transparent proxies. Move by a snapshot: mixed servers can give one virtual address to "
            "different services."
        )
    if store.tables.acl.tokens.rows:
        yield "A write needs permission for all that it changes, such as the sidecar of a service that it deregisters."
    if names := _services_with_host_names(store):
        more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
        yield (
            "If Unbound has a stub-zone for Consul's domain, replace it with a forward-zone that has "
            "forward-no-cache. Otherwise it will find no SRV records of the services whose address is a host name: "
            f"{', '.join(names[:_NAMES_MAX])}{more}."
        )
    yield (
        "The requests of your programs were not checked. txconsul limits request bodies to between 128 KiB and 8 MiB, "
        "depending on the route. It also refuses most durations given as small numbers, which Consul reads as "
        'nanoseconds: write "10s", not 10.'
    )
    if not has_files:
        yield "No configuration files were checked. Name them with -config-dir."


def _has_transparent_proxies(store: Store) -> bool:
    """Return whether a proxy, or a config entry with defaults for proxies, has that mode."""
    entries = store.tables.config_entries.rows.values()
    modes = {entry.mode for entry in entries if isinstance(entry, ProxyConfigEntry | ServiceConfigEntry)}
    return "transparent" in modes | {service.proxy.mode for service in store.tables.services.rows.values()}


def _services_with_host_names(store: Store) -> list[str]:
    rows = store.catalog.all_service_rows()
    addresses = {(service.service, service.address or node.address) for node, service in rows}
    return sorted({name for name, address in addresses if address and parse_ip(address) is None})


def _summary(problems: Sequence[ObjectProblem]) -> str:
    if not problems:
        return "No object fails or differs."
    failing, differing = ({(one.kind, one.name) for one in problems if one.effect == its} for its in (FAILS, DIFFERS))
    return f"Objects that fail: {len(failing)}. Objects that work, but differ: {len(differing - failing)}."
