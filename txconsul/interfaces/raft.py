"""What Raft needs besides its stores: a transport, and the state machine."""

from zope.interface import Interface


class IRaftTransport(Interface):
    """
    Sends Raft messages (L{txconsul.raft.messages}) to the other servers of the group.

    It passes received messages to L{Consensus.receive<txconsul.raft.runner.Consensus.receive>}, and the bytes of a
    snapshot to the L{ISnapshotReceiver} that C{Consensus.receive_snapshot} returns.
    """

    def send(to, address, message):
        """
        Send a message. It may be lost, duplicated or reordered without notice. If the transport finds that the server
        cannot be reached, it may call C{Consensus.unreachable}.

        @param to: the server's id.
        @param address: the server's listening address; empty for a response, which uses the connection of the request.
        """

    def send_snapshot(to, address, message, stream):
        """
        Send an L{InstallSnapshot<txconsul.raft.messages.InstallSnapshot>} and its data, with flow control.

        @param stream: a binary file with C{message.size} bytes; the transport closes it.
        @return: a Deferred firing when all bytes are sent, or failing. It can be cancelled.
        """


class ISnapshotReceiver(Interface):
    """Receives the data of one snapshot. L{finished} or L{lost} is the last call."""

    def write(data):
        """
        Receive the next bytes. Those of an unwanted snapshot are dropped.

        @return: None, or a Deferred if the disk is behind. Stop reading until it fires: more bytes stay in memory.
        """

    def finished():
        """
        All bytes were received. The response is sent when the snapshot is durable and the state machine is restored.
        """

    def lost():
        """The connection was lost before all bytes were received."""


class IStateMachine(Interface):
    """The replicated state machine. It must be deterministic: the same entries give the same state."""

    def apply(index, data, record):
        """
        Apply one committed command.

        @param data: the entry's bytes: the type byte and the body.
        @param record: the decoded command if the caller has it (the leader, which proposed it), or None.
        @return: the result for the caller that proposed the command. An exception instance means that the command was
            refused.
        @raise Exception: any exception stops the server, since its state could differ from that of the others.
        """

    def apply_piece(index, term, data, extensions):
        """
        Apply one committed entry with extensions: a part of a command that a Consul server split into several entries.

        @param extensions: the number of the part, and the command that it belongs to.
        @return, raise: as L{apply}; None until the command is complete.
        """

    def applied(index):
        """
        End of a batch of entries, the last of which was C{index}: wake the blocking queries on data that it changed.
        """

    def freeze():
        """
        Take a consistent view of the current state. This is immediate; the data is written later.

        @return: an iterator of C{bytes}, a few KiB to a few hundred each: the FSM stream of Consul's snapshots.
        """

    def restore(stream):
        """
        Replace the state by that of a snapshot.

        @param stream: a binary file with the FSM stream.
        @return: an iterator. Each step does a limited amount of work and yields the progress, from 0.0 to 1.0. The step
            after 1.0 replaces the whole state at once. The caller may take it much later, when it is certain that the
            new state is valid. If the iterator is not exhausted, the old state remains.
        @raise Corrupt: (from a step) the stream is damaged; the old state remains.
        """
