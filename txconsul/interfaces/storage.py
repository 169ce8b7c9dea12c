"""The stores of a server: Raft's log, term and vote, and snapshots."""

from zope.interface import Attribute, Interface


class ILogStore(Interface):
    """
    The durable Raft log, with consecutive indexes. It is called only in the reactor's thread.

    C{first} and C{last} are 0 while the log is empty.
    """

    first = Attribute("Index of the oldest entry kept.")
    last = Attribute("Index of the newest entry taken, durable or not.")

    def append(entries):
        """
        Append entries after the newest one. They are durable when L{sync} has fired.

        @param entries: a list of L{txconsul.records.raft.log.Entry}, kept by reference. The first entry of an empty log
            may have any index.
        @raise GapInLog: the first index is not the newest plus one. Nothing was appended.
        @raise DiskFull: there is no space. Nothing was appended; the caller may retry later.
        @raise DiskFailed: an earlier write or sync failed; the store refuses all further work.
        """

    def sync():
        """
        Make everything that was appended before this call durable, in the log's own thread.

        @return: a Deferred firing with the newest durable index. Calls may overlap, and fire in order; all entries that
            are appended during a sync are written together by the next one. It fails with L{DiskFull} (the entries that
            were not durable are dropped, and C{last} is reduced) or L{DiskFailed} (fsync failed, and the store refuses
            all further work).
        """

    def entry(index):
        """
        Return one entry.

        @raise KeyError: it is not in the log: compacted, or not appended yet.
        """

    def entries(low, high, bytes_max):
        """
        Return the entries from C{low} up to but not including C{high}: at least the first, then as many as fit into
        C{bytes_max} bytes of data.

        @raise KeyError: C{low} is not in the log.
        """

    def term(index):
        """
        Return the term of one entry, without reading its data if possible.

        @raise KeyError: as L{entry}.
        """

    def truncate_after(index):
        """
        Delete every entry after C{index}, because they conflict with the leader's. This is durable with the next
        L{sync}.
        """

    def compact(index):
        """
        Allow the store to delete entries up to and including C{index}. It deletes whole segments, at a time of its
        choice. This call is cheap.
        """

    def reset(index):
        """
        Delete all entries, because a snapshot was installed. The next entry has C{index} plus one. This is durable with
        the next L{sync}.
        """

    def close():
        """
        Finish pending work, and release files and the thread.

        @return: a Deferred firing when all is released.
        """


class IReservingLogStore(ILogStore):
    """A log that keeps some space for elections, so that a group with full disks still gets a leader."""

    def append_reserved(entries):
        """Like L{append}, but the entries may use the reserve if there is no other space."""


class IHistoryStore(ILogStore):
    """The log that has the history of the keys' changes. Requests read far back in it."""

    def read_entries(low, high):
        """
        Read the entries from C{low} up to but not including C{high}, without waiting for a disk in this thread.

        @return: a Deferred of them as they are now. It fails with L{Corrupt} if one is damaged.
        @raise KeyError: C{low} is not in the log.
        @raise DiskFailed: the store has failed or is closed.
        """


class IStableStore(Interface):
    """Durable term and vote (Raft 5.1, figure 2)."""

    def load():
        """
        Return the stored term and vote.

        @return: C{(term, vote)}; C{(0, "")} in a new store. C{vote} is a server's id.
        @raise Corrupt: the record is damaged; the message has the name of the file.
        """

    def store(term, vote):
        """
        Make term and vote durable before this returns. It may be called in a thread, one call at a time.

        @raise DiskFull: there is no space; the earlier record is still valid.
        @raise DiskFailed: the sync failed.
        """


class ISnapshotSink(Interface):
    """Writes one snapshot. The caller ends with either L{finish} or L{abort}, once."""

    def write(data):
        """
        Write a part of the state. This is called in the reactor's thread, so it should not wait for a disk.

        @return: None, or a Deferred that the caller waits for before it writes more. The Deferred must not fail.
        @raise DiskFull: this or an earlier part had no space; the caller must call L{abort}.
        """

    def finish():
        """
        Make the snapshot durable. It becomes the newest, and surplus old ones are deleted.

        @return: a Deferred firing with its L{txconsul.records.operator.snapshot.SnapshotMeta}; the sync runs in a
            thread.
        """

    def abort():
        """Delete what was written."""


class ISnapshotStore(Interface):
    """Snapshots of the state machine, the newest first."""

    def create(index, term, configuration, configuration_index):
        """
        Begin a snapshot.

        @return: an L{ISnapshotSink}.
        """

    def list():
        """
        @return: a list of L{txconsul.records.operator.snapshot.SnapshotMeta}, newest first, without incomplete ones.
        """

    def open(id):
        """
        Open a snapshot to read it.

        @return: C{(meta, stream)}, where C{stream} is a binary file, which the caller closes.
        @raise KeyError: there is no snapshot with this id.
        @raise Corrupt: its checksum, length or metadata is wrong; the message has the name of the file. The checksum is
            verified before this returns.
        """

    def discard(id):
        """
        Delete a snapshot that cannot be used.

        @return: a Deferred firing when the deletion is durable, or failing with
            L{DiskFailed<txconsul.errors.DiskFailed>}.
        """


class IRaftStoreProvider(Interface):
    """
    A backend for a server's Raft log, term and vote. It is a Twisted plugin, selected by C{raft_logstore.backend}.

    The agent records in the data directory which backend has the data. It refuses to start with another one, or if the
    stores are empty although they were not before.
    """

    name = Attribute("What the setting says: letters, digits, C{-} and C{_}. It is stored, so it must never change.")

    def validate(options):
        """
        Validate the options, without opening anything. This is called before L{open}, and by C{txconsul validate}.

        @param options: C{raft_logstore.options}, a dict of strings.
        @raise ValueError: an option is invalid. The text is logged: it gives the reason, and has no secret.
        """

    def open(options, context):
        """
        Open the stores, or create empty ones. This may block. It is called when a server is made, and by C{txconsul
        operator raft recover}, which only reads and runs no reactor.

        @param options: as for L{validate}.
        @param context: a L{txconsul.storage.backend.StoreContext}.
        @return: a L{txconsul.storage.backend.RaftStores}. The caller closes it.
        @raise Corrupt: the data is damaged; the message has the name of the file. Any exception ends the start.
        """
