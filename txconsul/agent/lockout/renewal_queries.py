"""The gossip query by which a leader learns whether the agents have followed the mesh's roots, and their answers."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from txconsul.agent.pools.pools import Pools
from txconsul.errors import InvalidRequest
from txconsul.gossip.pool import GossipPool
from txconsul.serf.outputs import Event, QueryAnswer, QueryEnded, QueryReceived
from txconsul.serf.query import QueryParameters

QUERY = "txconsul:mesh-roots"
#: Seconds for one query. After a third of them, it is sent again to each member whose answer is missing.
QUERY_SECONDS = 5.0
#: An answer counts for so many seconds. In a large pool, every single query may lose some.
ANSWER_SECONDS = 30.0
#: Each of the two texts in an answer is cut to so many bytes, so that the answer fits into a packet.
TEXT_BYTES_MAX = 350
_SEPARATOR = b"\0"


class RenewalAnswer(NamedTuple):
    """
    What one agent says about the leader's roots. It is ready if C{late} is empty.

    @ivar late: what still lacks these roots, or a certificate under the active one.
    @ivar unconfirmed: the proxies of which the agent does not know whether they run.
    """

    late: str = ""
    unconfirmed: str = ""


class RenewalQueries:
    """Answers the query at every agent, and sends it at the leader."""

    def __init__(self, pools: Pools, seconds: Callable[[], float], answer: Callable[[str], RenewalAnswer]) -> None:
        """
        Prepare to ask and answer in the LAN pool.

        @param answer: takes the C{roots_digest} of the leader's roots, and returns this agent's answer.
        """
        self._pools = pools
        self._seconds = seconds
        self._answer = answer
        self._digest = ""
        self._running: tuple[int, int] | None = None
        #: By the name of an agent: when its last answer for the digest came, and that answer.
        self._answers: dict[str, tuple[float, RenewalAnswer]] = {}
        pools.listen(self._on_event)

    def ask(self, digest: str) -> dict[str, RenewalAnswer]:
        """Send the query for some roots unless it is running. Return the recent answers for them, by agent."""
        if digest != self._digest:
            self._digest, self._running, self._answers = digest, None, {}
        if self._running is None:
            parameters = QueryParameters(timeout=QUERY_SECONDS, repeats=True)
            self._running = self._pools.lan.do(lambda node, now: node.query(QUERY, digest.encode(), now, parameters))
        oldest = self._seconds() - ANSWER_SECONDS
        self._answers = {name: entry for name, entry in self._answers.items() if entry[0] > oldest}
        return {name: answer for name, (_, answer) in self._answers.items()}

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if isinstance(event, QueryReceived) and event.name == QUERY and pool is self._pools.lan:
            answer = self._answer(event.payload.decode(errors="replace"))
            texts = [text.encode(errors="replace").replace(_SEPARATOR, b"")[:TEXT_BYTES_MAX] for text in answer]
            with suppress(InvalidRequest):  # the query has timed out
                pool.do(lambda node, now: node.answer(event.key, _SEPARATOR.join(texts), now))
        elif isinstance(event, QueryAnswer) and event.key == self._running and event.payload.count(_SEPARATOR) == 1:
            late, unconfirmed = (text.decode(errors="replace") for text in event.payload.split(_SEPARATOR))
            self._answers[event.sender] = self._seconds(), RenewalAnswer(late, unconfirmed)
        elif isinstance(event, QueryEnded) and event.key == self._running:
            self._running = None
