"""Right plugins, and variants of them that each differ in one thing. L{tests.testing.test_verdicts} judges them."""

import pickle
import sqlite3
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.defer import Deferred, DeferredLock
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import LoopingCall, deferLater
from twisted.internet.threads import deferToThread
from twisted.python.components import proxyForInterface
from zope.interface import implementer

from txconsul import interfaces
from txconsul.records.health import PASSING, CheckResult
from txconsul.storage.backend import RaftStores
from txconsul.storage.memory import MemoryDisk, MemoryLogStore


class Variant:
    """A plugin whose attributes can be replaced. A function becomes a method."""

    name = "small"

    @classmethod
    def but(cls, **changes):
        return type(cls.__name__, (cls,), changes)


# ---- Raft backends ----


@implementer(interfaces.IStableStore)
class SQLiteVotes:
    """Keeps the term as a signed integer."""

    def __init__(self, database) -> None:
        self.database = database

    def load(self):
        return self.database.execute("SELECT * FROM votes ORDER BY rowid DESC").fetchone() or (0, "")

    def store(self, term, vote):
        self.database.execute("INSERT INTO votes VALUES (?, ?)", (term, vote))


class PickledLog(proxyForInterface(interfaces.ILogStore)):
    """Writes all its entries with each sync, by C{run}."""

    def __init__(self, database, run) -> None:
        self.original, self.database, self._run, self._lock = (
            MemoryLogStore(MemoryDisk()),
            database,
            run,
            DeferredLock(),
        )
        for (data,) in database.execute("SELECT * FROM log").fetchall():
            self.append(pickle.loads(data))

    def sync(self):
        return self._lock.run(self._write)

    async def _write(self):
        last, data = self.last, pickle.dumps(self.entries(self.first, self.last + 1, 1 << 30) if self.last else [])
        await self._run(lambda: self.database.execute("REPLACE INTO log (rowid, data) VALUES (1, ?)", (data,)).close())
        return last

    def close(self):
        return self._lock.run(self.database.close)


class CoroutineLog(PickledLog):
    async def sync(self):
        return await super().sync()


@implementer(interfaces.IRaftStoreProvider)
class Backend(Variant):
    """@ivar tied: the table whose connection works only in the thread that has opened it."""

    tied, log_type = "", PickledLog

    def validate(self, options):
        if options:
            raise ValueError(f"unknown option {min(options)}")

    def connect(self, directory, table, columns):
        database = sqlite3.connect(directory / table, isolation_level=None, check_same_thread=table == self.tied)
        database.execute("PRAGMA synchronous = OFF")
        self.create(lambda: database.execute(f"CREATE TABLE IF NOT EXISTS {table} ({columns})"))
        return database

    def create(self, change):
        change()

    def runner(self):
        return self.context.new_worker("log").run

    def open(self, options, context):
        self.context = context
        votes = SQLiteVotes(self.connect(context.directory, "votes", "term, vote"))
        log = self.log_type(self.connect(context.directory, "log", "data"), self.runner())
        return RaftStores(log=log, stable=votes, close=votes.database.close)


RIGHT_BACKENDS = {
    "signedTerm": Backend,
    "threadPool": Backend.but(runner=lambda _: deferToThread),
    "timer": Backend.but(runner=lambda self: lambda work: deferLater(self.context.reactor, 0, work)),
    "coroutine": Backend.but(log_type=CoroutineLog),
}
WRONG_BACKENDS = {
    "votesTiedToThread": Backend.but(tied="votes"),
    "logTiedToThread": Backend.but(tied="log"),
    "needsRepairAtOnce": Backend.but(create=lambda self, change: self.context.repair(change)),
}


# ---- certificate authorities ----


@implementer(interfaces.ICAProviderFactory, interfaces.IPrimaryCAProvider)
class Authority(Variant):
    """A CA for primary datacenters, and its own factory. Its key is the setting C{Number}."""

    path_length, names_issuer_key, ca_extensions = None, True, ()

    def validate(self, config, is_primary):
        if not is_primary or "Number" not in config:
            raise ValueError("needs Number and the primary datacenter")

    def provider(self, config, context):
        provider = type(self)()
        provider.context, provider.key = context, ec.derive_private_key(int(config["Number"]), ec.SECP256R1())
        provider.subject = x509.Name.from_rfc4514_string(f"CN={config['Number']}")
        return provider

    def run(self, work):
        return work()

    def issue(self, subject, public, names=None):
        is_ca = bool(subject)
        times = (datetime.fromtimestamp(self.context.now() + seconds, UTC) for seconds in (-60, 1e8 if is_ca else 1e5))
        builder = x509.CertificateBuilder(self.subject, subject, public, x509.random_serial_number(), *times)
        for extension in (
            x509.BasicConstraints(is_ca, self.path_length if is_ca else None),
            x509.SubjectKeyIdentifier.from_public_key(public),
            self.names_issuer_key and x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
            names,
            *(self.ca_extensions if is_ca else ()),
        ):
            builder = builder.add_extension(extension, critical=extension is names) if extension else builder
        return builder.sign(self.key, SHA256()).public_bytes(Encoding.PEM).decode()

    async def root(self):
        storage, name = self.context.storage, self.subject.rfc4514_string()
        if storage.get(name) is None:
            await storage.put(name, self.issue(self.subject, self.key.public_key()))
        return storage.get(name)

    def sign(self, request, names):
        return self.vouch(request.public_key(), names)

    def vouch(self, public, names):
        return self.run(lambda: self.issue(x509.Name([]), public, names))

    def cross_sign(self, root):
        return self.issue(root.subject, root.public_key())

    def sign_intermediate(self, request, names):
        return self.issue(request.subject, request.public_key(), names)


def _run_with_tied_connection(authority, work):
    database = sqlite3.connect(":memory:")
    done = authority.context.worker.run(lambda: database.execute("SELECT 1") and work())
    return done.addBoth(lambda outcome: database.close() or outcome)


RIGHT_AUTHORITIES = {"onlyForPrimaries": Authority, "pathLength2": Authority.but(path_length=2)}
WRONG_AUTHORITIES = {
    "pathLength0": Authority.but(path_length=0),
    "pathLength1": Authority.but(path_length=1),  # too short for a secondary under the former root
    "noAuthorityKeyID": Authority.but(names_issuer_key=False),
    "mayNotSignCertificates": Authority.but(ca_extensions=[x509.KeyUsage(True, *[False] * 8)]),
}
RIGHT_THREADED_AUTHORITIES = {"worker": Authority.but(run=lambda self, work: self.context.worker.run(work))}
WRONG_THREADED_AUTHORITIES = {"tiedToThread": Authority.but(run=_run_with_tied_connection)}


# ---- checks and address providers ----


async def _knock(network):
    (await network.connect("tcp:server:80", Factory.forProtocol(Protocol))).transport.loseConnection()


@implementer(interfaces.ICheckKind, interfaces.ICheck)
class Check(Variant):
    """Connects to a server, without a timeout of its own."""

    runs_programs, result, delay = False, CheckResult(status=PASSING), 0

    def check(self, options, timeout, network):
        self.network = network
        return self

    async def run(self):
        await deferLater(self.network.clock, self.delay)
        await _knock(self.network)
        return self.result

    def stop(self):
        pass


class RepeatingCheck(Check):
    def run(self):
        loop = LoopingCall(lambda: Deferred.fromCoroutine(_knock(self.network)).addErrback(lambda _: None))
        loop.clock = self.network.clock
        loop.start(5, now=False)
        return super().run()


RIGHT_CHECKS = {"noTimeout": Check, "slow": Check.but(delay=4)}
WRONG_CHECKS = {
    "tooSlow": Check.but(delay=5.5),
    "noCheckResult": Check.but(result=PASSING),
    "alwaysPasses": Check.but(run=lambda self: self.result),
    "neverStops": RepeatingCheck,
}


@implementer(interfaces.IAddressProvider)
class Addresses(Variant):
    found, delay = ["server1"], 0

    async def addresses(self, settings, network):
        await deferLater(network.clock, self.delay)
        await _knock(network)
        return self.found


RIGHT_ADDRESSES = {"coroutine": Addresses, "tuple": Addresses.but(found=("server1",))}
WRONG_ADDRESSES = {"tooSlow": Addresses.but(delay=70), "text": Addresses.but(found="server1")}
