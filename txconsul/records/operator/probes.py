"""The results of probes: attempts to do what users need, which change no state."""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, TIME, Duration, Record, Uint

#: The names of the probes.
COMMIT, STORE, READ, SAME_LEADER, SIGN = "commit", "store", "read", "leader", "sign"
DATACENTER, TOKENS, SAME_PRIMARY, LOGIN = "datacenter", "tokens", "primary", "login"
#: What each probe shows if it succeeds. The subject is another datacenter, or an auth method.
PROBE_TITLES = {
    COMMIT: "Writes are committed",
    STORE: "Each server stores new entries",
    READ: "Reads succeed",
    SAME_LEADER: "All servers have the same leader",
    SIGN: "The mesh's CA signs certificates",
    DATACENTER: "Datacenter {} responds",
    TOKENS: "Datacenter {} can check tokens",
    SAME_PRIMARY: "Datacenter {} has the same primary",
    LOGIN: "The OIDC provider of the auth method {} responds",
}
#: The states of a probe. The last one means that it could not be made.
PROBE_OK, PROBE_FAILED, PROBE_UNKNOWN = "ok", "failed", "unknown"


class ProbeResult(Record, frozen=True):
    """
    The result of one probe.

    @ivar name: which probe it is, such as C{commit}.
    @ivar subject: the other datacenter or the auth method, if it concerns one.
    @ivar state: C{ok}, C{failed}, or C{unknown} if it could not be made.
    @ivar error: why it has failed, or could not be made.
    @ivar from_traffic: requests of users were the evidence, so nothing was sent.
    @ivar since: the first of the failures in a row.
    """

    name: str = ""
    subject: Annotated[str, OMIT_JSON] = ""
    state: str = ""
    error: Annotated[str, OMIT_JSON] = ""
    duration: Duration = 0
    from_traffic: bool = False
    since: Annotated[bytes | None, TIME, OMIT_JSON] = None


class ProbeSummary(ProbeResult, frozen=True):
    """
    The worst result of one probe among all agents that have made it.

    @ivar nodes: the agents with this state.
    """

    title: str = ""
    nodes: tuple[str, ...] = ()


class UnfinishedWork(Record, frozen=True):
    """
    A write to a server's disk that has not ended in time.

    @ivar work: in words.
    """

    work: str = ""
    age: Duration = 0


class CommittedEntry(Record, frozen=True):
    """
    An entry that the leader has just committed.

    @ivar from_traffic: it is a user's write, not a barrier.
    """

    index: Uint = 0
    from_traffic: bool = False
