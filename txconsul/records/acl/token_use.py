"""
Requests and responses about the last use of tokens. They name tokens only by accessor IDs. Consul has none.

The route is C{POST /v1/txconsul/acl/token-use}, with C{AccessorIDs}. Blocking queries and proxies' streams count as
uses. So does the refreshing of a cached response, which goes on for up to three days. C{txconsul monitor} counts only
at its start. After a use, a token counts as in use for C{max_query_time} and two more minutes.

The response names these gaps:

  - Uses before the last start or departure of any server, or the departure of the last older client agent, are not
    known. A server remembers at least the last 131,072 tokens.
  - No use is known if a server does not respond, or runs Consul. Ask with a global token.
  - Later uses of a token that was used before are not known if a client agent has failed, cannot report with its agent
    token, or runs Consul.

Two gaps are not noticed: the seconds until gossip sees that an agent has failed, and the uses at an agent that is cut
off from the servers and then restarts or is removed.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.errors import BadRequest
from txconsul.records.base import OMIT_JSON, TIME, Record
from txconsul.records.query import WriteRequest

#: The most tokens in one request.
ACCESSORS_MAX = 500
#: The gossip tag of a client agent whose reports of uses fail.
UNREPORTED_USE_TAG = "unreported_use"
_UUID_CHARACTERS = 36

_Time = Annotated[bytes | None, TIME, OMIT_JSON]


class TokenUseRequest(WriteRequest, frozen=True):
    """Ask about some tokens. @ivar node: only in a report: the client agent that has just used them."""

    accessor_ids: tuple[str, ...] | None = None
    node: str = ""

    def validate(self) -> None:
        """@raise BadRequest: it has too many IDs, or one is too long."""
        ids = self.accessor_ids or ()
        if len(ids) > ACCESSORS_MAX or any(len(id) > _UUID_CHARACTERS for id in ids):
            raise BadRequest(f"AccessorIDs must have at most {ACCESSORS_MAX} accessor IDs")


class ServerTokenUse(Record, frozen=True):
    """
    What one server knows. It has ages in seconds, so that the clocks of servers may differ.

    @ivar ages: of the last use of each token in the request; negative for none.
    @ivar known_for: no use that reached a server was lost in this time.
    @ivar clients_known_for: no client agent that hides uses was present in this time, other than those below.
    @ivar hiding_clients: how many client agents may use tokens unseen, by the reason.
    """

    ages: tuple[float, ...] = ()
    known_for: float = 0.0
    clients_known_for: float = 0.0
    hiding_clients: dict[str, int] = {}


class LastTokenUse(Record, frozen=True):
    """
    @ivar last_used: the last use that was seen; None for none.
    @ivar exact: no later use can have been missed. Without C{last_used}, the token was never used.
    @ivar unused_since: it is certain that there was no use after this; None if that is not certain for any time.
    """

    accessor_id: str = ""
    last_used: _Time = None
    exact: bool = False
    unused_since: _Time = None


class TokenUseResponse(Record, frozen=True):
    """
    @ivar tokens: those of the request that exist.
    @ivar since: earlier uses may be lost.
    @ivar gaps: the agents whose uses are not known now, in words.
    """

    tokens: tuple[LastTokenUse, ...] = ()
    now: _Time = None
    since: _Time = None
    gaps: tuple[str, ...] = ()
