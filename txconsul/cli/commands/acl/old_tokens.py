"""C{txconsul acl token replace}: successors for the tokens that are older than the last C{operator replace-secrets}."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple
from uuid import UUID, uuid5

from txconsul.cli.api_client import AgentUnreachable, APIClient, ApiError
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.object_requests import TOKEN, Item, change_if_unchanged
from txconsul.cli.commands.acl.token_use import last_use_in_words, with_last_use_if_possible
from txconsul.cli.http_flags import HTTP_WRITE_FLAGS
from txconsul.cli.interrupts import sleep
from txconsul.cli.tables import table
from txconsul.language.go.flags import BOOL, Flag
from txconsul.records.codec.apipath import api_path

SECRETS_PATH = "/v1/operator/secrets"
#: The fields that give a token its rights.
GRANTS = ("Policies", "Roles", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies")
#: The fields that a successor keeps.
_KEPT = ("Name", "Description", "Local", "ExpirationTime", *GRANTS)
#: The seconds between two requests, and the most requests, while a secondary still has copies of deleted tokens.
_PAUSE_SECONDS, _ATTEMPTS = 0.5, 30

#: A L{txconsul.records.secure.replacement.ReplacementStatus} as the API returns it.
Status = Mapping[str, Any]


def read_status(client: APIClient, datacenter: str = "") -> Status:
    """Return the status of the last replacement in a datacenter, by default in the client's."""
    return client.call("GET", SECRETS_PATH, {"dc": datacenter} if datacenter else {}).fields()


def old_tokens(tokens: list[Item], status: Status) -> list[Item]:
    """Return those of a datacenter's tokens that it owns, and that are older than its last replacement."""
    is_primary = status["Datacenter"] == status["PrimaryDatacenter"]
    owned = (token for token in tokens if is_primary or token["Local"])
    return [one for one in owned if one["CreateIndex"] <= status["Index"] and one["AccessorID"] not in status["Exempt"]]


class _Pair(NamedTuple):
    """
    An old token and its successor.

    @ivar new: empty if there is none.
    @ivar problem: why the old token must stay; empty if it may be deleted.
    """

    old: Item
    new: Item
    problem: str = ""


@command(
    Flag("delete", BOOL, "Then delete the old tokens."),
    FORMAT_FLAG,
    *HTTP_WRITE_FLAGS,
    arguments=0,
)
def replace(call: Call) -> int:
    """
    Usage: txconsul acl token replace [options]

      Gives each token that is older than the last "txconsul operator
      replace-secrets" a successor with the same name, rights and expiry. It lists
      the new secrets, and when each old token was last used. You can repeat it: no
      token gets a second successor. A token of a login gets none.

      It replaces the tokens of one datacenter. Global ones belong to the primary.
      With -delete, the exit status is 2 while any datacenter has an old token.

          $ txconsul acl token replace -format=json
          $ txconsul acl token replace -delete
    """
    client, as_json = call.client(), call.wants_json()
    status = client.call("GET", SECRETS_PATH, error_prefix="Error reading the last replacement of secrets").fields()
    primary = status if status["Datacenter"] == status["PrimaryDatacenter"] else _read_primary(client, status)
    tokens = TOKEN.list_all(client)
    if reason := _why_unknown(status, primary, tokens):
        raise Failed(f"Nothing was changed. {reason}")
    present = {token["AccessorID"]: token for token in tokens if token["CreateIndex"] > status["Index"]}
    old = with_last_use_if_possible(call, old_tokens(tokens, status))
    pairs = [_with_successor(client, token, present, status["Number"]) for token in old]
    _print(call, pairs, as_json)
    problems = [f"The token {pair.old['AccessorID']} stays: {pair.problem}" for pair in pairs if pair.problem]
    if call.flags["delete"]:
        problems += _delete(call, client, [pair.old for pair in pairs if not pair.problem])
    elsewhere = [*_remaining(client, status, primary, has_deleted=call.flags["delete"])]
    for line in (*problems, *elsewhere):
        call.print_error(line)
    return 2 if problems or (elsewhere and call.flags["delete"]) else 0


def _read_primary(client: APIClient, status: Status) -> Status:
    name = status["PrimaryDatacenter"]
    return client.call("GET", SECRETS_PATH, {"dc": name}, error_prefix=f"Error asking the primary {name}").fields()


def _why_unknown(status: Status, primary: Status, tokens: list[Item]) -> str:
    """Return why a datacenter cannot tell which of its tokens are old, and what to do; empty if it can."""
    name = status["Datacenter"]
    if not primary["Number"]:
        return 'Run "txconsul operator replace-secrets" first.'
    if status["Phase"] or status["Number"] != primary["Number"]:
        return f'{name} has not finished "txconsul operator replace-secrets". "txconsul doctor" shows why.'
    if not primary["Index"] or (not status["Index"] and _has_earlier_local_token(tokens, primary["StartTime"])):
        return (
            f"Since a restore or a promotion, {name} cannot tell which tokens are old."
            ' Repeat "txconsul operator replace-secrets".'
        )
    return ""


def _has_earlier_local_token(tokens: list[Item], time: str) -> bool:
    """Return whether a local token was created before a time. A datacenter that has joined later has none."""
    limit = datetime.fromisoformat(time)
    return any(token["Local"] and datetime.fromisoformat(token["CreateTime"]) < limit for token in tokens)


def _with_successor(client: APIClient, old: Item, present: Mapping[str, Item], number: int) -> _Pair:
    """Find or create the successor of a token. Its accessor ID is derived, so that a second run finds it."""
    if old.get("AuthMethod"):  # its user logs in again
        return _Pair(old, {})
    accessor = str(uuid5(UUID(old["AccessorID"]), str(number)))
    if (new := present.get(accessor)) is not None:
        is_adjusted = new["ModifyIndex"] > max(new["CreateIndex"], old["ModifyIndex"])
        if is_adjusted or _kept_fields(old) == _kept_fields(new):
            return _Pair(old, new)
        return _Pair(old, new, f"it was changed after its successor {accessor}. Update that one, or delete this one.")
    try:
        return _Pair(old, TOKEN.create(client, _kept_fields(old) | {"AccessorID": accessor}))
    except AgentUnreachable:
        raise
    except ApiError as error:  # as for a token that expires within a minute
        return _Pair(old, {}, str(error))


def _kept_fields(token: Item) -> Item:
    return {field: token[field] for field in _KEPT if token.get(field)}


def _print(call: Call, pairs: list[_Pair], as_json: bool) -> None:
    """Write the old tokens and the secrets of their successors to standard output."""
    if as_json:
        shown = ("AccessorID", *_KEPT, "AuthMethod", "LastUse")
        call.print_json(
            {field: old[field] for field in shown if field in old}
            | {"NewAccessorID": new.get("AccessorID", ""), "NewSecretID": new.get("SecretID", "")}
            for old, new, _ in pairs
        )
    elif pairs:
        call.print(table([("Old token", "For", "Last used", "New secret"), *map(_row, pairs)]))
    else:
        call.print("This datacenter has no old tokens of its own.")


def _purpose(token: Item) -> str:
    """Return a token's name or description, or else the names of what it is linked to."""
    links = (link for field in GRANTS for link in token.get(field) or ())
    names = (link.get(key) for link in links for key in ("Name", "ServiceName", "NodeName", "TemplateName"))
    return token.get("Name") or token.get("Description") or ", ".join(filter(None, names))


def _row(pair: _Pair) -> tuple[str, ...]:
    last_use = last_use_in_words(pair.old["LastUse"]) if "LastUse" in pair.old else "not known"
    return pair.old["AccessorID"], _purpose(pair.old), last_use, pair.new.get("SecretID", "none")


def _delete(call: Call, client: APIClient, tokens: list[Item]) -> list[str]:
    """Delete the tokens that are still as they were listed, and return the errors for the others."""
    errors, count = [], 0
    for token in tokens:
        accessor = token["AccessorID"]
        try:
            change_if_unchanged(client, "DELETE", api_path(TOKEN.path, accessor), f"The token {accessor} stays", token)
        except AgentUnreachable as error:
            errors.append(f"{error}. The remaining ones were not deleted either.")
            break
        except Failed as error:
            errors.append(str(error))
        else:
            count += 1
    call.print_error(f"Old tokens that were deleted: {count}")
    return errors


def _remaining(client: APIClient, status: Status, primary: Status, *, has_deleted: bool) -> Iterator[str]:
    """Yield a line for each other datacenter that has old tokens, or may have."""
    for name in (primary["Datacenter"], *(primary["OtherDatacenters"] or ())):
        try:
            if name != status["Datacenter"]:
                other, tokens = read_status(client, name), TOKEN.list_all(client, dc=name)
                if reason := _why_unknown(other, primary, tokens):
                    yield reason
                elif count := len(old_tokens(tokens, other)):
                    yield f"{name} still has old tokens: {count}. Run this command with -datacenter={name}."
            if has_deleted and name != primary["Datacenter"] and _keeps_copies(client, name, primary["Datacenter"]):
                yield f'{name} still has copies of deleted tokens. "txconsul doctor" there shows why.'
        except ApiError as error:
            yield f"{name} may still have old tokens: {error}"


def _keeps_copies(client: APIClient, secondary: str, primary: str) -> bool:
    """Wait briefly for replication, and return whether a secondary has global tokens that the primary has deleted."""

    def global_tokens(datacenter: str) -> set[str]:
        return {token["AccessorID"] for token in TOKEN.list_all(client, dc=datacenter) if not token["Local"]}

    deleted = global_tokens(secondary) - global_tokens(primary)
    for _ in range(_ATTEMPTS):
        if not deleted:
            break
        sleep(_PAUSE_SECONDS)
        deleted &= global_tokens(secondary)
    return bool(deleted)
