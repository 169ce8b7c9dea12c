"""The steps of C{txconsul operator replace-secrets}, and the request that begins the replacement."""

from __future__ import annotations

from time import monotonic
from uuid import uuid4

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command, failing_on_os_error
from txconsul.cli.commands.acl.old_tokens import SECRETS_PATH, Status, read_status
from txconsul.cli.commands.operator.replace_secrets import next_steps
from txconsul.cli.commands.operator.replace_secrets.preview import preview
from txconsul.cli.commands.operator.replace_secrets.progress import POLL_SECONDS, SILENT_SECONDS, confirm, wait
from txconsul.cli.commands.operator.replace_secrets.wording import RUN_AGAIN, listed
from txconsul.cli.files import write_new_file
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.cli.interrupts import sleep
from txconsul.language.duration import MINUTE, SECOND
from txconsul.language.go.flags import BOOL, DURATION, STRING, Flag

#: The statuses with which a server refuses a request.
_REFUSALS = (400, 403, 409)


@command(
    Flag("delete-writers", BOOL, "Do it. Without this flag, the command only says what would stop working."),
    Flag("output", STRING, "A new file for the new management token."),
    Flag("timeout", DURATION, "The longest wait for the datacenters; 15m by default.", 15 * MINUTE),
    *CLIENT_FLAGS,
    arguments=0,
)
def run(call: Call) -> int:
    """
    Usage: txconsul operator replace-secrets [options]

      Replaces the management token, the tokens of agents and datacenters, and the
      agents' roots, in all datacenters of a secured cluster. It deletes all
      invitations. Agents that are off get their secrets when they return.

      Your token and all others with acl:write stop working at once, since each
      could read the new secrets. The command ends with what is left for you.

      The exit status is 1 if nothing was changed, and 2 if old secrets may still
      work where the command says so.

          $ txconsul operator replace-secrets -delete-writers -output=new.token
    """
    if call.flags["timeout"] <= 0:
        raise Failed("-timeout must be positive")
    path = call.required_flag("output") if call.flags["delete-writers"] else ""
    old, secret = call.client(), str(uuid4())
    primary, losses = preview(call, old)
    if not path:
        raise Failed(listed("Nothing was changed. With -delete-writers and -output, these stop working:", losses))
    # Nothing removes this file, since the token may exist although its request has failed.
    with failing_on_os_error("Nothing was changed. Error writing the new token", path):
        write_new_file(path, f"{secret}\n".encode())
    call.print(listed("These stop working:", losses))
    new = call.connect(call.settings()._replace(token=secret, token_file=""))
    try:
        begun = _begin(old, new, primary, secret)
    except ApiError as error:
        call.print_error(f"It is not known whether the replacement has begun: {error}")
        call.print_error(f"Keep {path}. Run the command again with the token that works: that one, or your former one.")
        return 2
    call.print(f"The only token with acl:write is now in {path}. Use it from here on.")
    return _follow(call, new, begun)


def _begin(old: APIClient, new: APIClient, primary: Status, secret: str) -> Status:
    """
    Repeat the request until the new token works, and return the primary's status.

    A refusal alone proves nothing: an agent or a proxy may have repeated a request that has ended its own token.

    @raise ApiError: the result is not known.
    @raise Failed: nothing was changed.
    """
    name, deadline = primary["Datacenter"], monotonic() + SILENT_SECONDS
    while True:
        try:
            return old.call("PUT", SECRETS_PATH, {"dc": name}, body={"SecretID": secret}).fields()
        except ApiError as error:
            if isinstance(error, StatusError) and error.status in _REFUSALS and _status_or_none(old, name):
                raise Failed(f"Nothing was changed, and the new token was not created: {error}") from None
            if monotonic() >= deadline:
                raise
        sleep(POLL_SECONDS)
        if (status := _status_or_none(new, name)) and status["Number"] > primary["Number"]:
            return status


def _status_or_none(client: APIClient, datacenter: str) -> Status | None:
    try:
        return read_status(client, datacenter)
    except ApiError:
        return None


def _follow(call: Call, client: APIClient, begun: Status) -> int:
    """Wait for the datacenters, print what is left to do, and return the exit status."""
    finished, problems = wait(call, client, begun, call.flags["timeout"] / SECOND)
    if begun["WasContested"]:
        problems.append(f"A token got acl:write in the last moment, and may have read the new one. {RUN_AGAIN}")
    statuses, unconfirmed = confirm(client, finished)
    problems += unconfirmed
    steps = []
    for status in statuses:
        try:
            steps += [*next_steps.in_datacenter(client, status)]
        except ApiError as error:
            problems.append(f"{status['Datacenter']}: what is left to do there cannot be listed: {error}. {RUN_AGAIN}")
    if problems:
        call.print(listed("\nOld secrets may still work here:", problems))
    steps = [*next_steps.FIRST, *steps, *next_steps.LAST]
    call.print(listed("\nThe leak is closed when you have done the following:", steps))
    return 2 if problems else 0
