"""
Accept the new address of a member within seconds.

memberlist accepts it only after the member has been dead for some time, which takes minutes in a WAN pool. The
incarnation cannot show which address is newer, since it can start again with the process. So if the delegate recognizes
the same node, both addresses get pings: the member has moved if only the other one responds. If neither does,
the link may be down, and the check is repeated: gossip would bring the claim again only with the next push/pull.

Silence is no proof: the claim may come from a copy, while the original pauses. So if the former address is claimed
again soon and responds, it gets the name back. With memberlist it would have kept the name.
"""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING

import msgspec

from txconsul.swim.members import Address, SwimMember
from txconsul.swim.messages import MemberState, Ping, Suspect, write_message
from txconsul.swim.outputs import LogLine, NameConflict

if TYPE_CHECKING:
    from txconsul.swim.node import SwimNode
    from txconsul.swim.probing import Prober

#: The most checks at a time. More claims are handled as memberlist does.
CHECKS_MAX = 64
#: Pings to each address, since packets may be lost.
PINGS = 3
#: The pause before a check is repeated, and how often it is made: together longer than between two push/pulls.
PAUSE_SECONDS = 5.0
ROUNDS = 10
#: For so long after a move, the former address can get the name back.
RETURN_SECONDS = 120.0


class _Check(msgspec.Struct):
    """
    @ivar other: the newest claim for the other address.
    @ivar responded: the addresses that have responded.
    @ivar rounds: how often the addresses have got their pings.
    """

    known: SwimMember
    other: SwimMember
    responded: set[Address]
    rounds: int = 0


class MoveChecks:
    """The checks of one node."""

    def __init__(self, node: SwimNode, prober: Prober) -> None:
        self._node = node
        self._prober = prober
        self._checks: dict[tuple[str, Address], _Check] = {}
        #: By name: the member before a recent move, and until when it can get the name back.
        self._former: dict[str, tuple[SwimMember, float]] = {}

    def on_ping(self, ping: Ping, now: float) -> None:
        """
        Make the sender of a ping announce itself, if it has the name and the former address of a member that has moved.

        It does that to refute a suspicion. The ping itself is no claim, since it does not show which node has sent it.
        """
        if ping.source_node not in self._former:
            return
        former, until = self._former[ping.source_node]
        known = self._node.members.get(former.name)
        is_former = now < until and (ping.source_addr, ping.source_port) == former.address
        if is_former and known is not None and known.address != former.address:
            incarnation = max(known.incarnation, former.incarnation)
            suspect = Suspect(from_=self._node.name, incarnation=incarnation, node=former.name)
            self._node.send(former.address, write_message(suspect), former.name)

    def start(self, known: SwimMember, other: SwimMember, now: float) -> bool:
        """Start to check whether a known member has moved to C{other}'s address. Return False for a name conflict."""
        node, key = self._node, (other.name, other.address)
        check = self._checks.get(key)
        if check is not None:
            check.other = max(check.other, other, key=lambda member: member.incarnation)
            return True
        if len(self._checks) >= CHECKS_MAX or not node.delegate.is_same_node(known, other):
            return False
        check = self._checks[key] = _Check(known, other, set())
        self._ping(check, now)
        return True

    def _ping(self, check: _Check, now: float) -> None:
        check.rounds += 1
        until = now + self._node.timing.probe_timeout
        for address in (check.known.address, check.other.address) * PINGS:
            self._prober.ping_address(address, check.other.name, until, check.responded)
        self._node.alarms.set(until, lambda later: self._end(check, later))

    def _end(self, check: _Check, now: float) -> None:
        node, claim = self._node, check.other
        known = node.members.get(claim.name)
        is_at_old_address = known is not None and known.address == check.known.address
        if is_at_old_address and not check.responded and check.rounds < ROUNDS:
            node.alarms.set(now + PAUSE_SECONDS, lambda later: self._ping(check, later))
            return
        del self._checks[claim.name, claim.address]
        if known is None or not is_at_old_address or claim.address not in check.responded:
            return  # the claim is outdated
        self._former = {name: former for name, former in self._former.items() if now < former[1]}
        has_returned = known.name in self._former and self._former[known.name][0].address == claim.address
        is_conflict = known.address in check.responded or known.name == node.name
        if is_conflict:
            node.emit(NameConflict(known, claim))
        if (has_returned or not is_conflict) and known.state is not MemberState.LEFT:
            if has_returned:
                del self._former[known.name]
            else:
                self._former[known.name] = known, now + RETURN_SECONDS
            old, new = ip_address(known.addr), ip_address(claim.addr)
            node.emit(LogLine(f"Member has another address node={known.name} from={old} to={new}", False))
            node.membership.alive(claim.alive(), now, has_moved=True)
