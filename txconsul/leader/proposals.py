"""How the leader's duties write to the Raft log without the door."""

from collections.abc import Callable

from twisted.internet.defer import Deferred

#: Commits an encoded command, and fires with the result of the state machine. The second argument is the command's
#: record; see L{txconsul.consensus.Consensus.propose}.
Propose = Callable[[bytes, object], Deferred[object]]
