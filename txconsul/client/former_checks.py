"""
Registers an instance, and removes the checks that a killed predecessor has left at the agent.

The agent's C{replace-existing-checks} would also remove the checks that others have added. So the notes of the
program's own TTL check list the other checks of its definition, where its successor finds them.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Iterable, Mapping
from typing import Any

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, Refused
from txconsul.records.codec.apipath import api_path

#: The name of the TTL check that a program renews.
PROGRAM_CHECK = "The program runs"
_NOTES = "The program's other checks: "
#: The IDs that every agent accepts in a filter, without escapes.
_PLAIN_ID = re.compile(r"[\w.:@-]+", re.ASCII)

_Fields = Mapping[str, Any]
_log = logging.getLogger(__name__)


async def register(connection: Connection, definition: _Fields, check: _Fields) -> None:
    """
    Register an instance with the program's TTL check, and remove its predecessor's other checks.

    @param definition: for the agent, without the field C{Check}.
    """

    async def send(listed: Iterable[str]) -> None:
        notes = _NOTES + json.dumps(sorted(listed))
        body = json.dumps({**definition, "Check": {**check, "Notes": notes}}).encode()
        await connection.request_for_registration("PUT", "/v1/agent/service/register", body)

    id, program_id = definition["ID"], check["CheckID"]
    own = {_id_of(one) or f"{program_id}:{number}" for number, one in enumerate(definition.get("Checks", ()), 2)}
    old_checks = await checks_of(connection, id)
    obsolete = _former_ids(old_checks, program_id) - own
    await send(own | obsolete)  # they stay listed until they are gone, since this program can be killed too
    if replaced := (own | {program_id}) & old_checks.keys():
        # Consul keeps running a check that one of another type has replaced, and both then set the status.
        after = await checks_of(connection, id)
        obsolete |= {one for one in replaced & after.keys() if old_checks[one].get("Type") != after[one].get("Type")}
    if obsolete:
        unremoved_ids = {one for one in sorted(obsolete) if not await _remove(connection, one)}
        await send(own | (unremoved_ids - {program_id}))


async def checks_of(connection: Connection, id: str) -> dict[str, _Fields]:
    """Return the checks of an instance by their IDs. There are none if the agent never shows them to this client."""
    params = {"filter": f'ServiceID == "{id}"'} if _PLAIN_ID.fullmatch(id) else {}
    try:
        response = await connection.request_for_registration("GET", "/v1/agent/checks", params=params)
        return {name: check for name, check in response.json().items() if check["ServiceID"] == id}
    except ClientError as error:
        if error.is_temporary:
            raise
    except ValueError, TypeError, KeyError, AttributeError:
        pass  # the request that follows shows what is wrong with this address
    return {}


def _id_of(check: _Fields) -> str:
    """Return the ID that a check's definition names, if any. Agents ignore the letter case of fields."""
    return next((str(value) for name, value in check.items() if name.lower() == "checkid" and value), "")


def _former_ids(checks: Mapping[str, _Fields], program_id: str) -> set[str]:
    """Return which of an instance's checks a program has registered beside its TTL check."""
    ttl_check = checks.get(program_id, {})
    if ttl_check.get("Name") != PROGRAM_CHECK:
        return set()
    try:
        return set(checks).intersection(json.loads(ttl_check.get("Notes", "").removeprefix(_NOTES)))
    except ValueError, TypeError, AttributeError:
        return set()


async def _remove(connection: Connection, id: str) -> bool:
    """Deregister a check, and return whether it is gone."""
    try:
        await connection.request_for_registration("PUT", api_path("/v1/agent/check/deregister", id), allowed=(404,))
    except Refused as error:
        if error.is_temporary:
            raise
        _log.warning("check %s of an earlier program is not removed: %s", id, error)
        return False
    return True
