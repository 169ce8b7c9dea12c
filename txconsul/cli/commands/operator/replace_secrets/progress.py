"""Waits for the datacenters after a replacement has begun, and says who is late and why."""

from __future__ import annotations

from collections.abc import Iterator
from time import monotonic

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import Call
from txconsul.cli.commands.acl.old_tokens import Status, read_status
from txconsul.cli.commands.operator.replace_secrets.wording import RUN_AGAIN, first_names
from txconsul.cli.interrupts import sleep
from txconsul.errors import is_acl_not_found
from txconsul.records.secure.replacement import ABSENT, DELETING, FAILED, UNCONFIRMED, WRITING

#: The seconds between two requests, and the least between two reports of the progress.
POLL_SECONDS, _REPORT_SECONDS = 1.0, 5.0
#: The longest wait for a datacenter that does not respond, or does not begin.
SILENT_SECONDS = 60.0
#: The longest wait, at the end, until the running agents and the other datacenters confirm the new roots.
_CONFIRM_SECONDS = 20.0
#: The most late agents in a report of the progress.
_LATE_MAX = 5

_NOT_BEGUN = "it has not yet got the replacement from the primary datacenter"
_REASONS = {UNCONFIRMED: "runs, but has not confirmed", FAILED: "has failed", ABSENT: "has left, or was not seen"}


def wait(call: Call, client: APIClient, begun: Status, seconds: float) -> tuple[list[str], list[str]]:
    """
    Show the progress until each datacenter is done, has been silent for too long, or the time is over.

    @param begun: the primary's status.
    @return: the names of the datacenters that are done, and a line for each other one.
    """
    names = [begun["Datacenter"], *(begun["OtherDatacenters"] or ())]
    heard_at, finished, problems = dict.fromkeys(names, monotonic()), set[str](), list[str]()
    deadline, reported_at = monotonic() + seconds, monotonic()
    while heard_at:
        sleep(POLL_SECONDS)
        is_report_due = monotonic() >= reported_at + _REPORT_SECONDS
        for name in [*heard_at]:
            status, text = _progress(client, name, begun["Number"])
            if status is not None:
                heard_at[name] = monotonic()
            if status is not None and not status["Phase"]:
                agents = "1 agent" if status["Agents"] == 1 else f"{status['Agents']} agents"
                call.print(f"{name} has a new root and new tokens for {agents}.")
                finished.add(name)
                del heard_at[name]
            elif monotonic() >= min(heard_at[name] + SILENT_SECONDS, deadline):
                problems.append(_unfinished(name, text, is_working=status is not None))
                del heard_at[name]
            elif is_report_due:
                call.print_error(f"{name}: {text}")
                reported_at = monotonic()
    return [name for name in names if name in finished], problems


def _progress(client: APIClient, name: str, number: int) -> tuple[Status | None, str]:
    """Return a datacenter's status, or None unless it has begun this replacement, and its progress in words."""
    try:
        status = read_status(client, name)
    except ApiError as error:
        return None, f"it does not accept the new token: {error}" if is_acl_not_found(error) else str(error)
    if status["Number"] != number:
        return None, _NOT_BEGUN
    if status["Phase"] == WRITING:
        return status, f"the leader has written new tokens for {status['NumWritten']} of {status['Agents']} agents"
    if status["Phase"] == DELETING:
        return status, "the leader deletes the agents' old tokens"
    ready = status["Agents"] - status["NumLate"] - status["NumAbsent"]
    text = f"{ready} of {status['Agents']} agents have their new secrets"
    if status["Late"]:
        text += f"; late: {_late_agents(status, _LATE_MAX)}"
    if others := status["LateDatacenters"]:
        text += f"; the new root is not confirmed by {first_names(others)}"
    return status, text


def _late_agents(status: Status, limit: int) -> str:
    agents = [f"{agent['Name']} ({_REASONS.get(agent['Reason'], agent['Reason'])})" for agent in status["Late"]]
    return first_names(agents, status["NumLate"] + status["NumAbsent"], limit)


def _unfinished(name: str, progress: str, *, is_working: bool) -> str:
    if is_working:
        return f"{name} was not done within -timeout: {progress}. Its servers go on by themselves. {RUN_AGAIN}"
    return (
        f"{name}: {progress}. The old secrets may work there, and an attacker with its snapshot can take its place."
        f" Bring it back, or forget it. {RUN_AGAIN}"
    )


def confirm(client: APIClient, names: list[str]) -> tuple[list[Status], list[str]]:
    """
    Wait briefly until all who run have confirmed the new roots of these datacenters.

    @return: the last statuses, and a line for each place where old secrets may still work.
    """
    statuses, problems, deadline = list[Status](), list[str](), monotonic() + _CONFIRM_SECONDS
    for name in names:
        while True:
            is_last = monotonic() >= deadline
            try:
                status, others = read_status(client, name), _unconfirming(client, name, names)
            except ApiError as error:
                if is_last:
                    problems.append(f"{name} no longer responds: {error}. {RUN_AGAIN}")
                    break
            else:
                if is_last or not (status["NumLate"] or others):
                    statuses.append(status)
                    problems += _unconfirmed(status, others)
                    break
            sleep(POLL_SECONDS)
    return statuses, problems


def _unconfirming(client: APIClient, name: str, finished: list[str]) -> list[str]:
    """Return those of the finished datacenters that may still trust the old root of the datacenter C{name}."""
    authority = client.call("GET", "/v1/operator/authority", {"dc": name}).fields()
    return [other for other in authority.get("UnconfirmedDatacenters") or () if other in finished]


def _unconfirmed(status: Status, others: list[str]) -> Iterator[str]:
    name = status["Datacenter"]
    if status["Late"]:
        agents = _late_agents(status, len(status["Late"]))
        yield f"{name}: these agents may trust the old root until they reach a server, and get new secrets: {agents}"
    if others:
        yield f"{name}: these datacenters may trust its old root until they reach it: {first_names(others)}"
    if status["Writers"]:
        yield f"{name}: these tokens have got acl:write meanwhile: {first_names(status['Writers'])}. {RUN_AGAIN}"
