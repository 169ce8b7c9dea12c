"""How the leader commits what a client or a peer has asked for. Its duties use their term instead."""

from collections.abc import Callable

from twisted.internet.defer import Deferred

#: Commits an encoded command, and fires with the result of the state machine. The second argument is the command's
#: record; see L{txconsul.raft.runner.Consensus.propose}.
Propose = Callable[[bytes, object], Deferred[object]]
