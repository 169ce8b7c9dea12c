"""The rule about shared settings that some agents lack."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules.network import witnesses_of_clients
from txconsul.features.doctor.rules.wording import NODES_MAX
from txconsul.records.operator.client_problems import DIFFERENT_SETTINGS, ROLLING_CHANGE
from txconsul.records.operator.doctor import AGENT, CRITICAL, WARNING, Examination, Finding
from txconsul.records.operator.shared_settings import SHARED_SETTINGS
from txconsul.remedies.shared_settings import align_setting


def check_shared_settings(examination: Examination) -> Iterator[Finding]:
    """Yield a finding for each shared setting that agents lack, unless a rolling change explains that."""
    return _differences(examination, is_recent=False)


def rolling_changes(examination: Examination) -> Iterator[str]:
    """Yield a note for each shared setting that a rolling change may not have brought to all agents yet."""
    for difference in _differences(examination, is_recent=True):
        yield f"{difference.cause} This becomes a finding within an hour, or at a reload or restart there."


def _differences(examination: Examination, *, is_recent: bool) -> Iterator[Finding]:
    reports, code = examination.reports, ROLLING_CHANGE if is_recent else DIFFERENT_SETTINGS
    groups = [group for one in witnesses_of_clients(examination) if one.members for group in one.members.settings]
    leaders = {report.node for report in reports if report.address and report.address == report.leader}
    for key, row in SHARED_SETTINGS.items():
        rows = {one.node: lack for one in reports for lack in one.lacking_settings if lack.key == key}
        lacks = {node: lack for node, lack in rows.items() if lack.is_recent == is_recent}
        servers = {report.node for report in reports if report.address} & lacks.keys()
        of_clients = [group for group in groups if (group.code, group.name) == (code, key)]
        nodes = sorted(servers) + sorted({*lacks, *[node for group in of_clients for node in group.nodes]} - servers)
        count = max([len(nodes), *[len(servers) + group.count for group in of_clients]])
        others = {name for lack in lacks.values() for name in lack.servers}
        others -= {report.node for report in reports if not report.partial}  # their own reports are more exact
        others |= {report.node for report in reports if report.address and key in report.shared_settings}
        if not count or not others:  # a client agent's report can outlast the difference
            continue
        counted, only = f"{count} agent{'s' * (count > 1)}", nodes[0] if count == len(nodes) == 1 else ""
        names = join_names(nodes, count) if nodes else f"{counted} (names need node:read)"
        setting = f"{key} = {row.value}" if row.value else key
        yield Finding(
            problem=DIFFERENT_SETTINGS,
            title=f"Agents differ in {key}",
            cause=f"{setting} is in effect at {join_names(sorted(others))}, but not at {names}. " + row.effect,
            action=align_setting(key),
            severity=CRITICAL if row.opens or (row.is_job and leaders & servers) else WARNING,
            area=AGENT,
            subject=only,
            nodes=tuple(nodes[:NODES_MAX]),
        )
