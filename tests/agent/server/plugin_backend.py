"""A Raft backend for tests."""

from collections.abc import Callable, Mapping

from twisted.internet.defer import Deferred, succeed
from zope.interface import implementer

from txconsul.interfaces import IRaftStoreProvider
from txconsul.storage.backend import RaftStores, StoreContext
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.storage.stable import StableStore


@implementer(IRaftStoreProvider)
class Plugin:
    """A backend that takes missing files for new ones. @ivar change: changes the result of C{open}."""

    def __init__(self, name: str, change: Callable[[RaftStores], RaftStores] = lambda stores: stores) -> None:
        self.name = name
        self.change = change
        self.times_closed = 0

    def validate(self, options: Mapping[str, str]) -> None:
        if options.keys() - {"size"}:
            raise ValueError("the only option is size")

    def open(self, options: Mapping[str, str], context: StoreContext) -> RaftStores:
        (context.directory / "log").mkdir(exist_ok=True)
        log = SegmentLog(str(context.directory / "log"), Inline(), segment_bytes=8192, repair=context.repair)
        return self.change(RaftStores(log=log, stable=StableStore(str(context.directory / "vote")), close=self.close))

    def close(self) -> Deferred[None]:
        self.times_closed += 1
        return succeed(None)
