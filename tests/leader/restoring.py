"""Restores a snapshot's stream at a leader whose store is in memory."""

from twisted.internet.defer import Deferred

from txconsul.basics.steps import finish
from txconsul.door.server_context import Term
from txconsul.leader.restore import Upload
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.large_files import ScratchFile


def freeze(served):
    """Return the stream of a server's state."""
    return b"".join(served.machine.freeze())


def replace_state(served, stream):
    """Give a server the state in a file."""
    finish(served.machine.restore(stream))
    served.context.term = Term(served.context)


def upload_of(stream, caller="", **meta):
    """Return a stream as a rewriter gets it."""
    upload = Upload(SnapshotMeta(**meta), caller, ScratchFile(), ScratchFile())
    upload.state.write(stream)
    return upload


def restore(case, served, rewriter, upload):
    """Restore an upload with the changes of a rewriter, and return the notices."""

    async def install(choose):
        file = await choose()
        replace_state(served, await file.finish())

    done = Deferred.fromCoroutine(rewriter(upload, install))
    for _ in range(1000):
        if not done.called:
            served.clock.advance(0.01)
    return case.successResultOf(done)
