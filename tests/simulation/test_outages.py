"""Simulated client agents that restart without servers, and planted errors that the rules must find."""

import contextlib
from unittest.mock import patch

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from simulation.outages import datacenter, world
from simulation.seeds import simulate
from tests import long_search, new_seeds, planted_error, seeds, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.cache.leaves import leaf_certificates
from txconsul.agent.cache.leaves.trusted_keys import TrustedKeys
from txconsul.agent.mesh import blocking_watch
from txconsul.agent.stored import files, items, lazy_writes, write_queue
from txconsul.agent.stored.callers import Callers
from txconsul.agent.stored.files import CacheDirectory
from txconsul.agent.stored.item_records import ClusterMarks
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.kept_keys import KeptKeys
from txconsul.agent.stored.write_queue import StoredFileQueue
from txconsul.agent.tokens.remote_token_resolver import RemoteTokenResolver
from txconsul.basics.backoff import Backoff
from txconsul.storage.disk_thread import Inline
from txconsul.system.scheduling.query_loop import ServersBack
from txconsul.testing.cache_disk import CacheDisk
from txconsul.testing.fake_disk import FakeDisk

#: A cheap world in which the agent may use all that it has stored.
PLAIN = {
    "servers": 1,
    "acls": True,
    "auto_encrypt": False,
    "gateway": False,
    "dns_cache": True,
    "down_policy": "extend-cache",
    "token_ttl": 3,
    "token_expires": False,
    "max_age": 72 * datacenter.HOUR,
}
NO_FAULTS = dict.fromkeys(
    (f"{name}_SHARE" for name in ("RUNNING", "PROGRAMS", "SUDDEN", "DAMAGE", "STEP", "LASTING", "SWITCHED_OFF")), 0
)


@contextlib.contextmanager
def only(change="deny", disk="good", outage="down", key="nothing", settings=(), **constants):
    """Let all worlds have only these faults. @param constants: of L{world}."""
    weights = {"CHANGES": {change: 1}, "DISKS": {disk: 1}, "OUTAGES": {outage: 1}, "KEY_CHANGES": {key: 1}}
    with (
        patch.multiple(world, **{**NO_FAULTS, **weights, **constants}),
        patch.dict(datacenter.CHOICES, {name: {value: 1} for name, value in {**PLAIN, **dict(settings)}.items()}),
    ):
        yield


@slow
class OutagesTests(SynchronousTestCase):
    """No rule is violated in any world."""

    def assertHolds(self, tried) -> None:
        """The worlds of these seeds violate nothing."""
        for seed in tried:
            report = simulate(seed, kind="outages")
            if report is not None:
                self.fail("\n" + report)

    def test_seeds(self) -> None:
        """No rule is violated in outages with random settings and faults."""
        self.assertHolds(new_seeds(3))

    def test_refusedByServer(self) -> None:
        """
        No rule is violated if a server refuses a proxy while the agent has its token in the cache, and the power fails
        at once.
        """
        with only(outage="silent", settings={"token_ttl": 30}, SUDDEN_SHARE=1):
            self.assertHolds([1])

    def test_afterMaximumAge(self) -> None:
        """An agent that has deleted its files in a long outage stores its certificates again for the next one."""
        with only(settings={"max_age": 40.0, "auto_encrypt": True}, OUTLASTING_SHARE=1):
            self.assertHolds([1])

    def test_runningAgent(self) -> None:
        """
        No rule is violated if an application restarts during an outage while its agent keeps running with
        C{cache.persist}.
        """
        with only(RUNNING_SHARE=1, RUNNING_OUTAGES={"silent": 1}):
            self.assertHolds([1])

    @long_search
    def test_runningAgentWithoutFiles(self) -> None:
        """No rule is violated in an outage while an agent keeps running without C{cache.persist}."""
        with only(RUNNING_SHARE=1, SWITCHED_OFF_SHARE=1):
            self.assertHolds([1, 2])

    def test_programs(self) -> None:
        """No rule is violated if keys and a caller's token are deleted after a restart, and before a reboot."""
        with only(PROGRAMS_SHARE=1, UPGRADE_SHARE=1, SEEN_SHARE=1):
            self.assertHolds([1])

    def test_newRoot(self) -> None:
        """No rule is violated if the servers go down before the certificates of an old root are renewed."""
        with only(key="root", KEY_CHANGE_SECONDS=[2.0]):
            self.assertHolds([1])

    def test_newIntermediate(self) -> None:
        """
        No rule is violated if the servers become silent before the certificates of an old intermediate certificate are
        renewed.
        """
        with only(outage="silent", key="intermediate", KEY_CHANGE_SECONDS=[2.0]):
            self.assertHolds([1])

    @long_search
    def test_moreSeeds(self) -> None:
        """No rule is violated in further worlds, which have rarer combinations of settings and faults."""
        self.assertHolds(seed + 1000 for seed in seeds("more-outages", 12))


class MistakeTests(PlantedErrorCase):
    """Each rule finds a planted error. The worlds have only the faults that matter for it."""

    def assertFinds(self, rule, **faults) -> None:
        """One of a few worlds violates a rule."""
        with only(**faults):
            reports = (simulate(seed, kind="outages") or "" for seed in range(10))
            self.assertTrue(any(f"({rule})" in report for report in reports), "nothing was found")

    @slow
    def test_appliedBeforeStored(self) -> None:
        """
        The simulation reports a violation of C{denials_are_kept} if an agent applies a denial without waiting for the
        disk.
        """
        write_now = StoredFileQueue.write_now
        self.patch(StoredFileQueue, "write_now", lambda queue, *names: write_now(queue, *names) and succeed(None))
        self.assertFinds("denials_are_kept", SUDDEN_SHARE=1)

    @planted_error
    def test_earlierCallersStay(self) -> None:
        """The simulation reports a violation of C{deletions_are_kept} if callers of an earlier run never end."""
        self.patch(Callers, "remove", lambda callers, ids: None)
        self.assertFinds("deletions_are_kept", PROGRAMS_SHARE=1, UPGRADE_SHARE=1)

    @planted_error
    def test_deletionSeenBeforeStored(self) -> None:
        """The simulation reports a violation of C{deletions_are_kept} if kept keys do not wait for the disk."""
        put = KeptKeys._put
        self.patch(KeptKeys, "_put", lambda *arguments: put(*arguments) and succeed(None))
        self.assertFinds("deletions_are_kept", PROGRAMS_SHARE=1, UPGRADE_SHARE=0, SEEN_SHARE=1)

    @planted_error
    def test_noSync(self) -> None:
        """
        The simulation reports a violation of C{denials_are_kept} if an agent does not make the new name of a file
        durable.
        """
        sync = FakeDisk.sync_directory

        def only_new_files(disk, path):
            before = dict(disk.durable_names)
            sync(disk, path)
            disk.durable_names |= before

        self.patch(FakeDisk, "sync_directory", only_new_files)
        self.assertFinds("denials_are_kept", SUDDEN_SHARE=1)

    @planted_error
    def test_oldFileOnFullDisk(self) -> None:
        """
        The simulation reports a violation of C{denials_are_kept} if an agent keeps the old file when it cannot write
        the new one.
        """
        write = CacheDirectory._write

        def ignore_errors(directory, *arguments):
            with contextlib.suppress(OSError):
                return write(directory, *arguments)
            return 0

        self.patch(CacheDirectory, "_write", ignore_errors)
        self.assertFinds("denials_are_kept", disk="full", SUDDEN_SHARE=1)

    @planted_error
    def test_longWaitForDisk(self) -> None:
        """The simulation reports a violation of C{denials_are_prompt} if an agent's denials wait for a hanging disk."""
        self.patch(write_queue, "DISK_SECONDS", 5.0)
        self.assertFinds("denials_are_prompt", disk="hanging")

    @planted_error
    def test_nothingLoaded(self) -> None:
        """
        If an agent ignores its stored files, the simulation reports C{stored_data_is_used}, C{agents_start} or
        C{proxies_need_no_signing}, depending on the situation.
        """
        self.patch(StoredItems, "_load", lambda stored, found: None)
        self.assertFinds("stored_data_is_used")
        self.assertFinds("agents_start", settings={"auto_encrypt": True})
        self.assertFinds("proxies_need_no_signing", outage="cannot_sign", RESTARTS={"stop": 1})

    @planted_error
    def test_onlyActiveRoot(self) -> None:
        """
        The simulation reports a violation of C{stored_data_is_used} if an agent deletes the certificates of a replaced
        root.
        """
        self.patch(leaf_certificates, "TrustedKeys", lambda roots: TrustedKeys(root for root in roots if root.active))
        self.assertFinds("stored_data_is_used", key="root")

    @planted_error
    def test_lostServers(self) -> None:
        """
        The simulation reports a violation of C{agents_catch_up} if the queries of proxies pause for long after an
        error.
        """
        self.patch(blocking_watch, "RETRY", Backoff(100.0, 100.0))
        self.patch(ServersBack, "listen", lambda back, callback: None)
        self.assertFinds("agents_catch_up", SUDDEN_SHARE=1, DAMAGE_SHARE=1)

    @planted_error
    def test_unreported(self) -> None:
        """
        The simulation reports a violation of C{stored_data_is_reported} if an agent does not say that it uses stored
        data.
        """
        self.patch(StoredItems, "set_in_use", lambda *arguments: None)
        self.assertFinds("stored_data_is_reported")

    @planted_error
    def test_ignoredSetting(self) -> None:
        """
        The simulation reports a violation of C{only_cached_reads_use_stored_data} if an agent answers DNS queries from
        its cache without C{use_cache}.
        """
        configure = datacenter.OutageDatacenter._configure

        def always_cache(dc, agent):
            configure(dc, agent)
            agent.configuration["dns_config"] = {"use_cache": True}

        self.patch(datacenter.OutageDatacenter, "_configure", always_cache)
        self.assertFinds("only_cached_reads_use_stored_data", settings={"dns_cache": False})

    @planted_error
    def test_noMaximumAge(self) -> None:
        """The simulation reports a violation of C{nothing_expired_is_used} if an agent uses data of any age."""
        start = StoredItems.startService

        def without_limit(stored):
            stored.limits.max_age = 1e9
            start(stored)

        self.patch(StoredItems, "startService", without_limit)
        self.assertFinds("nothing_expired_is_used", settings={"max_age": 40.0})

    @planted_error
    def test_tokenEndsWithItem(self) -> None:
        """
        The simulation reports a violation of C{confirmed_tokens_last} if an agent forgets a confirmed token together
        with its stored item.
        """
        end = RemoteTokenResolver._end_stored

        def forget(resolver, token, cached):
            return end(resolver, token, cached._replace(permissions=None))

        self.patch(RemoteTokenResolver, "_end_stored", forget)
        self.assertFinds("confirmed_tokens_last", RUNNING_SHARE=1)

    @planted_error
    def test_anyCluster(self) -> None:
        """
        The simulation reports a violation of C{other_clusters_are_forgotten} if an agent takes each cluster for its
        own.
        """
        self.patch(ClusterMarks, "is_same_cluster", lambda marks, other: True)
        self.assertFinds("other_clusters_are_forgotten", outage="replaced")

    @planted_error
    def test_silentDamage(self) -> None:
        """
        The simulation reports a violation of C{damage_is_logged} if an agent drops a damaged file without a warning.
        """
        self.patch(StoredItems, "_warn_damaged", lambda *arguments: None)
        self.assertFinds("damage_is_logged", DAMAGE_SHARE=1)

    @planted_error
    def test_filesStay(self) -> None:
        """
        The simulation reports a violation of C{unused_files_are_deleted} if an agent keeps the files of a deregistered
        service.
        """
        self.patch(StoredItems, "_delete_ownerless", lambda stored: None)
        self.assertFinds("unused_files_are_deleted", change="deregister")

    @planted_error
    def test_storedSecret(self) -> None:
        """The simulation reports a violation of C{files_have_no_tokens} if an agent's files contain a token."""
        encode = files.encode_file
        self.patch(files, "encode_file", lambda content: encode(content) + datacenter.SECRETS["web"].encode())
        self.assertFinds("files_have_no_tokens")

    @planted_error
    def test_eagerWrites(self) -> None:
        """The simulation reports a violation of C{writes_are_rare} if an agent writes each change of instances."""
        self.patch(lazy_writes, "LAZY_SECONDS", 0.1)
        self.assertFinds("writes_are_rare", change="churn")

    @planted_error
    def test_eagerContact(self) -> None:
        """The simulation reports a violation of C{writes_are_rare} if an agent notes each contact."""
        self.patch(items, "CONTACT_SECONDS", 1.0)
        self.assertFinds("writes_are_rare", change="idle")

    @planted_error
    def test_writesInReactor(self) -> None:
        """The simulation reports a violation of C{disk_never_blocks} if an agent has no thread for its files."""
        mount = CacheDisk.mount
        self.patch(CacheDisk, "mount", lambda disk, clock: mount(disk, clock)._replace(worker=Inline()))
        self.assertFinds("disk_never_blocks")
