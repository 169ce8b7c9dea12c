"""The remedies for a server's data directory, followed word for word."""

import re
import shutil
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.damage.deployments import ALONE, BY_HAND, INVITATION, THREE, Kind
from tests.agent.server.raft_data.servers import ONE_SEGMENT, Group, crash_during_restore, snapshots, start
from tests.cli.invoking import invoke
from tests.features.doctor.faults import KEY
from tests.remedies import follows
from tests.remedies.data_directory_case import DataDirectoryTestCase
from txconsul.agent.server.raft_data.progress import ProgressFile, RaftProgress
from txconsul.errors import Corrupt
from txconsul.features.doctor.rules.warnings import WARNINGS
from txconsul.remedies import data_directory, data_files, first_start
from txconsul.remedies.data_directory import AgentFacts, start_empty
from txconsul.storage.group_id import encode_group_id

_SAME_FILES = "it only undoes a change of the settings; tests/agent/damage/test_protection.py sees the warning end"
UNTESTED = {
    data_files.put_back_protection: _SAME_FILES,
    data_files.put_back_authority: _SAME_FILES,
    data_files.put_back_management_token: "it only undoes a change of the settings, and deletes the token that it made",
    data_files.register_again: "it deletes only a file that cannot be read",
    data_files.put_back_own_id: "it only undoes a change of the files; test_otherNodeID puts back an ID",
    first_start.copy_consul_directory: "it needs the files of Consul; test_migrated follows that command's output",
}


class ThreeServers:
    """The tests for both kinds of cluster. The first server has founded it, and still has the setting for that."""

    def damage_vote(self):
        (self.server.data / "raft/vote").write_bytes(b"\xff" * 64)

    def start_others(self):
        """Start all agents except the first server, and write a key that it lacks."""
        for agent in (*self.others, self.client):
            agent.start()
        self.write(self.client, "meanwhile")

    def recover(self, *flags):
        outcome = invoke("operator", "raft", "recover", f"-data-dir={self.others[0].data}", *flags)
        self.assertEqual(outcome.status, 0, outcome)
        return outcome.out.decode()

    @follows(data_directory.replace_unusable_data, start_empty)
    def test_damagedFile(self):
        """A server with a damaged file gets the others' data, also after a change of the gossip key."""
        self.deployment.start()
        self.write(self.client, "before")
        self.cluster.advance(10)
        if self.is_secured:
            self.command(self.server, "operator", "rotate-gossip-key")
        else:
            [old] = self.server.do("GET", "operator/keyring", token=self.root)[-1]["Keys"]
            for flag in (f"-install={KEY}", f"-use={KEY}", f"-remove={old}"):
                self.command(self.server, "keyring", flag)
        self.stop(self.server)
        self.damage_vote()
        self.write(self.client, "meanwhile")
        self.start_empty(self.refusal(self.server), [self.server], self.others[0])
        self.assertHealed()

    def test_cutOff(self):
        """A server that starts empty while it is cut off accepts no write, and joins when the network is back."""
        self.damage_vote()
        self.start_others()
        self.cluster.part([self.server.name], [name for name in self.cluster.agents if name != self.server.name])
        self.start_empty(self.refusal(self.server), [self.server], self.others[0])
        self.cluster.advance(30)
        self.assertFalse(self.server.leads)
        self.cluster.mend()
        self.assertHealed()

    def test_otherBackend(self):
        """A server whose directory is that of another Raft backend gets the others' data."""
        shutil.rmtree(self.server.data / "raft")
        (self.server.data / "raft").mkdir()
        (self.server.data / "raft/backend").write_text('{"name": "other"}')
        self.start_others()
        text = self.refusal(self.server)
        self.assertIn("Or change the backend", text)
        self.start_empty(text, [self.server], self.others[0])
        self.assertHealed()

    def refusal_after_absence(self):
        (self.server.data / "server_metadata.json").write_text('{"last_seen_unix": 1}')
        self.start_others()
        return self.refusal(self.server)

    @follows(data_directory.return_after_absence)
    def test_absentAndEmpty(self):
        """A server that was away for too long gets the others' data."""
        self.start_empty(self.refusal_after_absence(), [self.server], self.others[0])
        self.assertHealed()

    def test_absentWithData(self):
        """A server that was away for too long returns with its data when the named file is deleted."""
        Path(re.search(r"delete only the file (\S+)\.", self.refusal_after_absence())[1]).unlink()
        self.server.start()
        self.assertHealed()

    @follows(data_directory.choose_newest_data, data_directory.continue_alone)
    def test_alone(self):
        """After C{recover -alone}, the other servers join the recovered one, also the cluster's founder."""
        kept, lost = self.others[0], [self.server, self.others[1]]
        text = self.recover(re.search(r"again, with (-\w+)", self.recover())[1])
        self.assertIn("wait until it leads", text)
        kept.start()
        self.client.start()
        self.cluster.until(lambda: kept.leads, 60)
        self.start_empty(text, lost, kept)
        self.assertHealed()

    def test_aloneButCutOff(self):
        """A C{recover -alone} is undone without harm if the other servers turn out to be only cut off."""
        for agent in (self.server, self.others[1], self.client):
            agent.start()
        self.write(self.client, "meanwhile")
        Path(re.search(r"only cut off, delete (\S+)", self.recover("-alone"))[1]).unlink()
        self.others[0].start()
        self.assertHealed()

    def action_without_raft_data(self):
        shutil.rmtree(self.server.data / "raft")
        self.server.start()
        self.cluster.advance(20)
        return next(line for line in reversed(self.logged) if line.startswith("This server has lost its Raft data"))

    @follows(data_directory.regain_raft_data)
    def test_lostRaftDataWithOthers(self):
        """A server without its Raft data gets it when the other servers are started."""
        self.assertIn("Start the other servers", self.action_without_raft_data())
        self.start_others()
        self.assertHealed()

    def test_lostRaftDataForGood(self):
        """A server without its Raft data, whose peers are gone for good, founds a cluster for a snapshot."""
        self.deployment.start()
        snapshot = self.snapshot()
        self.deployment.stop()
        text = self.action_without_raft_data()
        self.stop(self.server)
        if file := re.search(r"delete (\S+), and start it with bootstrap_expect = 1", text):
            Path(file[1]).unlink()
            self.add(self.server, "bootstrap_expect", 1)
        else:  # the manual starts a new first server with -secure, as this one is configured
            self.assertIn("move that directory away and follow 'Secured clusters'", text)
            self.move_away(self.server)
        self.server.start()
        self.restore(snapshot)
        self.client.start()
        self.assertHealed([self.server])


@slow
class PlainTests(ThreeServers, DataDirectoryTestCase):
    kind = Kind(BY_HAND, THREE)

    def test_expectsOne(self):
        """A server with C{bootstrap_expect = 1} gets the others' data."""
        self.change(self.server, "bootstrap = true", "bootstrap_expect = 1")
        self.damage_vote()
        self.start_others()
        self.start_empty(self.refusal(self.server), [self.server], self.others[0])
        self.assertHealed()

    @follows(data_directory.refill_new_cluster)
    def test_foundedAnew(self):
        """Servers that have all lost their Raft data, and have founded a cluster, get it back from a snapshot."""
        self.deployment.start()
        snapshot = self.snapshot()
        self.deployment.stop()
        for server in self.cluster.servers:
            shutil.rmtree(server.data / "raft")
        self.deployment.start()
        self.client.do("PUT", "kv/new", token=self.root)
        # A server that gets the founder's log before it has bootstrapped itself has no warning.
        founder = next(one for one in self.cluster.servers if one.agent.server.consensus.has_bootstrapped)
        self.assertIn("new cluster: Use 'txconsul snapshot restore'", self.action(founder, "lost-raft-data"))
        self.server.do("PUT", "snapshot", snapshot, self.root)
        self.assertHealed()

    @follows(data_files.write_peers_file)
    def test_peersFile(self):
        """Two servers continue with the C{peers.json} that C{peers.info} describes."""
        info = (self.server.data / "raft/peers.info").read_text()
        peers = re.search(r"(?s)\[.*\]", info)[0]
        for (id, address), server in zip(
            re.findall('"id": "(.*?)", "address": "(.*?):', info), self.others, strict=True
        ):
            peers = peers.replace(id, (server.data / "node-id").read_text().strip()).replace(address, server.address)
        for server in self.others:
            (server.data / "raft/peers.json").write_text(peers)
        self.start_others()
        self.assertHealed(self.others)

    def migrate(self):
        """Give the first server a directory from C{migrate copy}, and return that command's output."""
        old = self.server.data.rename(self.server.folder / "old")
        return invoke("migrate", "copy", str(old), str(self.server.data)).out.decode()

    @follows(first_start.start_on_copy)
    def test_migrated(self):
        """A server on a directory from C{migrate copy} gets the others' data."""
        self.assertRegex(self.migrate(), "(?s)with retry_join.*so remove 'bootstrap'")
        self.change(self.server, "bootstrap = true", f'retry_join = ["{self.others[0].address}"]')
        self.server.start()
        self.start_others()
        self.assertHealed()

    @follows(first_start.found_after_copy)
    def test_migratedBySnapshot(self):
        """A server on a directory from C{migrate copy} founds a cluster for a snapshot without the named file."""
        self.deployment.start()
        snapshot = self.snapshot()
        self.deployment.stop()
        self.migrate()
        self.restart(self.server)
        self.stop(self.server)
        Path(re.search(r"or stop this one, and delete (\S+)", "\n".join(self.logged))[1]).unlink()
        self.server.start()
        self.restore(snapshot)
        self.client.start()
        self.assertHealed([self.server])

    @follows(first_start.join_or_found)
    def test_nothingToJoin(self):
        """An empty server without C{bootstrap} and C{retry_join} joins its datacenter with the latter."""
        self.move_away(self.server)
        self.change(self.server, "bootstrap = true", "")
        self.restart(self.server)
        self.assertLogged("if its datacenter is new, or else --retry-join with a server of its datacenter")
        self.server.flags += ["--retry-join", self.others[0].address]
        self.restart(self.server)
        self.start_others()
        self.assertHealed()

    @follows(first_start.stop_waiting_for)
    def test_silentServerWithData(self):
        """Empty servers wait for one with data that does not respond. When it has failed, they found a cluster."""
        self.deployment.start()
        snapshot, silent, empty = self.snapshot(), self.others[1], [self.server, self.others[0]]
        for server in empty:
            self.move_away(server)
        for server in empty:
            self.change(server, "bootstrap = true", "")
            self.add(server, "bootstrap_expect", 2)
            self.add(server, "retry_join", f'["{silent.address}"]')
        self.add(silent, "bootstrap_expect", 2)
        self.restart(silent)
        for server in empty:
            self.cluster.wire.block(server.name, silent.name, "TCP", 8300)
            self.cluster.wire.block(silent.name, server.name, "TCP", 8300)
            server.start()
        self.cluster.advance(30)
        self.assertIsNone(self.cluster.leader())
        self.assertLogged("If it is lost for good, wait until gossip shows it as failed, and restart this server")
        silent.kill()
        self.cluster.advance(30)
        for server in empty:
            self.restart(server)
        self.cluster.until(lambda: self.cluster.leader() is not None, 120)
        self.server.do("PUT", "snapshot", snapshot, self.root)
        self.assertHealed(empty)

    @follows(data_files.correct_node_id)
    def test_otherNodeID(self):
        """A server with another one's C{node-id} returns with the ID that its error names."""
        shutil.copy(self.others[0].data / "node-id", self.server.data)
        text = self.refusal(self.server)
        self.assertIn("Write the right ID into node-id", text)
        (self.server.data / "node-id").write_text(re.search(r"is that of (\S+)\.", text)[1])
        self.server.start()
        self.start_others()
        self.assertHealed()

    @follows(data_files.put_back_raft_files)
    def test_otherProgressFile(self):
        """A server whose C{raft-progress} is the wrong file returns when that is deleted."""
        ProgressFile(self.server.data).write(RaftProgress(group_id="another"))
        Path(re.search(r"If that file is the wrong one.*?delete only (\S+)\.", self.refusal(self.server))[1]).unlink()
        self.server.start()
        self.start_others()
        self.assertHealed()


@slow
class SecuredTests(ThreeServers, DataDirectoryTestCase):
    kind = Kind(INVITATION, THREE)


class OnlyServer:
    """The tests for both kinds of cluster with a single server."""

    def test_damagedFile(self):
        """The only server starts empty, and gets its data from a snapshot."""
        self.deployment.start()
        snapshot = self.snapshot()
        self.stop(self.server)
        (self.server.data / "raft/vote").write_bytes(b"\xff" * 64)
        self.change(self.server, "bootstrap = true", "")
        text = self.refusal(self.server).partition("If this is the only server, move the directory away")[2]
        self.assertRegex(text, "'Secured clusters'" if self.is_secured else "snapshot restore")
        self.move_away(self.server)
        if "with bootstrap_expect = 1" in text:
            self.add(self.server, "bootstrap_expect", 1)
        self.server.start()
        self.restore(snapshot)
        self.assertHealed()

    @follows(data_directory.keep_vanished_data)
    def test_deletedDirectory(self):
        """The only server's directory is deleted while it runs. A snapshot that is saved first has all writes."""
        self.deployment.start()
        self.write(self.client, "before")
        shutil.rmtree(self.server.data)
        self.assertIn("first save the data with 'txconsul snapshot save", self.action(self.server, "lost-data-files"))
        snapshot = self.snapshot()
        self.move_away(self.server)
        self.server.start()
        self.restore(snapshot)
        self.assertHealed()

    @follows(data_directory.use_late_disk)
    def test_lateDisk(self):
        """A server whose disk is mounted late has the disk's data after a restart."""
        disk = self.server.data.rename(self.server.folder / "disk")
        self.server.start()
        self.cluster.until(lambda: self.server.leads, 60)
        self.cluster.advance(5)
        self.server.data.rename(self.server.folder / "below")
        disk.rename(self.server.data)
        self.cluster.until(lambda: "without-disk" in self.server.warnings, 90)
        self.assertLogged("Then restart the agent")
        self.restart(self.server)
        self.client.start()
        self.assertHealed()


@slow
class OnlyPlainServerTests(OnlyServer, DataDirectoryTestCase):
    kind = Kind(BY_HAND, ALONE)

    @follows(data_files.confirm_change)
    def test_confirmed(self):
        """A warning of weaker TLS ends when the change is confirmed."""
        self.change(self.server, "verify_incoming = true", "")
        self.deployment.start()
        self.cluster.until(lambda: self.server.leads, 60)
        Path(re.search(r"meant this, delete (\S+) and run 'txconsul reload'", "\n".join(self.logged))[1]).unlink()
        self.command(self.server, "reload")
        self.assertHealed()

    @follows(data_files.delete_format_file)
    def test_format(self):
        """A server starts with all data when its damaged file C{format} is deleted."""
        (self.server.data / "format").write_text("?")
        Path(re.fullmatch(r"(\S+): .* delete only this file", self.refusal(self.server))[1]).unlink()
        self.server.start()
        self.client.start()
        self.assertHealed()


@slow
class OnlySecuredServerTests(OnlyServer, DataDirectoryTestCase):
    kind = Kind(INVITATION, ALONE)


@slow
class RaftFileTests(SynchronousTestCase):
    """The Raft files of a single server, which starts with its own data after the remedy."""

    def setUp(self):
        self.group = Group(Path(self.mktemp()).absolute() / "own", 1, ONE_SEGMENT)
        self.path = self.group.paths[0]

    def refusal(self):
        return str(self.assertRaises(Corrupt, start, self.path, ONE_SEGMENT))

    @follows(data_files.remove_copied_snapshot)
    def test_copiedSnapshot(self):
        """A snapshot of another cluster is moved out of the data directory."""
        other = Group(self.path.parent / "other", 1, ONE_SEGMENT)
        self.group.run(10)
        other.run(20, snapshot_after=20)
        [snapshot] = snapshots(other.paths[0])
        shutil.copytree(snapshot, self.path / "raft/snapshots" / snapshot.name)
        shutil.rmtree(re.match(r"(\S+): .* copied here, move it out of the data directory", self.refusal())[1])
        self.assertEqual(start(self.path, ONE_SEGMENT), (self.group.words, True))

    @follows(data_files.repair_late_disk)
    def test_diskOfEarlierRelease(self):
        """A renamed vote and an overwritten group ID are repaired."""
        self.group.group_id = "real"
        self.group.run(3, snapshot_after=2)
        (self.path / "raft/vote").rename(self.path / "raft/vote.stale")
        (self.path / "raft/group-id").write_bytes(encode_group_id("new"))
        found = re.search(r"renamed it to (\S+),.* back to (\w+), and delete (\S+) and (\S+)\.", self.refusal())
        Path(found[1]).rename(self.path / "raft" / found[2])
        self.assertIn(f"keep the snapshot, and delete {found[3]} and {found[4]}.", self.refusal())
        for path in found.groups()[2:]:
            Path(path).unlink(missing_ok=True)
        self.assertEqual(start(self.path, ONE_SEGMENT), (self.group.words, True))

    def set_aside(self):
        """Let a start set the log aside. Return the data in that log, and its folder."""
        words = crash_during_restore(self.group)
        self.group.run(2)
        return words, *self.path.glob("raft.set-aside-*")

    @follows(data_files.settle_set_aside_log)
    def test_setAsideAfterCrash(self):
        """A log that was set aside after a crash during a restore is deleted."""
        _, folder = self.set_aside()
        self.assertRegex(WARNINGS["raft-log-set-aside"].action, "restored that snapshot.*, delete that folder")
        shutil.rmtree(folder)
        self.assertEqual(start(self.path, ONE_SEGMENT), (self.group.words, True))

    @follows(data_files.bring_back_log)
    def test_setAsideByMistake(self):
        """A log that was set aside is brought back."""
        words, _ = self.set_aside()
        shutil.rmtree(snapshots(self.path)[0])
        found = re.search(r"move (\S+) and (\S+) out of the data directory, and rename (\S+) to (\w+)", self.refusal())
        for name in found.groups()[:2]:
            (self.path / name).rename(self.path.parent / f"moved-{name}")
        Path(found[3]).rename(self.path / found[4])
        self.assertEqual(start(self.path, ONE_SEGMENT), (words, True))


class WordingTests(SynchronousTestCase):
    def test_onlyWhatApplies(self):
        """The steps for an empty start name only the settings that the agent has, or may have."""
        words = ("bootstrap", "-secure", "invite", "retry_join", "encrypt")
        for agent, expected in (
            (AgentFacts(), words),
            (AgentFacts(is_secured=True), ("-secure", "invite")),
            (AgentFacts(is_secured=True, is_server=False), ("invite",)),
            (AgentFacts(is_secured=False, bootstraps=True, has_gossip_key=False), ("bootstrap", "retry_join")),
            (AgentFacts(is_secured=False, bootstraps=False, has_gossip_key=True), ("retry_join", "encrypt")),
        ):
            self.assertEqual(tuple(word for word in words if word in start_empty(agent)), expected, agent)
