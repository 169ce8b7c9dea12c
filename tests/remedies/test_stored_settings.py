"""Follows the remedies for a server whose role, bootstrap mode or keyring does not fit its cluster."""

import json
import re
import shutil
from pathlib import Path

from tests import slow
from tests.agent.damage.deployments import BY_HAND, THREE, Kind
from tests.cli.invoking import invoke
from tests.features.doctor.faults import KEY
from tests.remedies import follows
from tests.remedies.data_directory_case import DataDirectoryTestCase
from txconsul.remedies import data_files, first_start, gossip_keys, membership


@slow
class PlainTests(DataDirectoryTestCase):
    """A secured agent refuses another role, and has neither C{bootstrap} nor keyring files."""

    kind = Kind(BY_HAND, THREE)

    def start(self):
        self.deployment.start()
        self.write(self.client, "before")
        self.cluster.advance(10)

    @follows(data_files.run_as_server_again)
    def test_formerServer(self):
        """A server that has run as a client agent votes again, and has the writes of that time."""
        self.start()
        former = self.others[0]
        self.change(former, "bootstrap_expect = .*", "")
        self.add(former, "server", "false")
        self.restart(former)
        text = self.action(former, "former-server")
        self.write(self.client, "meanwhile")
        self.add(former, *re.search(r"Set (\w+) = (\w+), and restart", text).groups())
        self.restart(former)
        self.assertHealed()

    def refusal_of_keyring(self, name):
        """Replace the key of the LAN only, and damage a keyring file. Return the path in the error, and the error."""
        self.start()
        [self.first_key] = self.server.do("GET", "operator/keyring", token=self.root)[-1]["Keys"]
        for flag in (f"-install={KEY}", f"-use={KEY}", f"-remove={self.first_key}"):
            self.command(self.server, "keyring", flag)
        self.stop(self.server)
        (self.server.data / "serf" / name).write_text("?")
        self.write(self.client, "meanwhile")
        text = self.refusal(self.server)
        return Path(re.search(r"keyring (.*?\.keyring): ", text)[1]), text

    def assertInBothPools(self):
        self.server.start()
        self.assertHealed()
        for pool in self.server.do("GET", "operator/keyring", token=self.root):
            self.assertEqual(pool["Keys"], {KEY: 3 if pool["WAN"] else 5})

    @follows(gossip_keys.replace_keyring_file)
    def test_copiedKeyring(self):
        """A server with a damaged keyring file returns with a copy of another agent's file."""
        path, text = self.refusal_of_keyring("local.keyring")
        self.assertIn("Copy this file from another agent of this datacenter", text)
        shutil.copy(self.client.data / path.relative_to(self.server.data), path)
        self.assertInBothPools()

    def test_movedKeyring(self):
        """A server with a damaged keyring file of the WAN returns without it, if C{encrypt} has the present key."""
        path, text = self.refusal_of_keyring("remote.keyring")
        path.rename(self.server.folder / "moved")
        setting = re.search(r"move it away, and set (\w+) to the key that is in use now", text)[1]
        self.add(self.server, setting, f'"{KEY}"')
        self.assertInBothPools()

    @follows(first_start.replace_bootstrap)
    def test_bootstrapBeforeMigration(self):
        """After the advice of C{migrate check}, servers on new directories found one cluster for the snapshot."""
        self.start()
        snapshot, file = self.snapshot(), self.server.folder / "saved.snap"
        file.write_bytes(snapshot)
        outcome = invoke("migrate", "check", "-format=json", f"-config-dir={self.server.inputs / 'config'}", str(file))
        [text] = [one["Action"] for one in json.loads(outcome.out)["Findings"] if one["Name"] == "bootstrap"]
        for server in self.cluster.servers:
            self.move_away(server)
        for server in self.cluster.servers:
            for removed in re.search("Remove '(.*?)' and '(.*?)' from", text).groups():
                self.change(server, rf"(?m)^{removed}\b.*", "")
            self.add(server, *re.search(r"Set (\w+) = (\d+) instead", text).groups())
            self.add(server, re.search(r"and set (\w+)\.", text)[1], f'["{self.others[0].address}"]')
            server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None, 60)
        self.server.do("PUT", "snapshot", snapshot, self.root)
        self.assertHealed()

    @follows(membership.end_second_bootstrap)
    def test_secondBootstrap(self):
        """A returning server with C{bootstrap}, which the first server has too, is added without that setting."""
        self.start()
        second = self.others[0]
        self.command(second, "leave")
        self.cluster.until(lambda: not second.is_up)
        self.change(second, "bootstrap_expect = .*", "bootstrap = true")
        second.start()
        self.cluster.advance(20)
        self.write(self.others[1], "meanwhile")
        steps = f"not adding {second.name}. Start {second.name} or {self.server.name} with neither (.*?) nor (.*?), and"
        for removed in re.search(steps, "\n".join(self.logged)).groups():
            self.change(second, rf"(?m)^{removed}\b.*", "")
        self.restart(second)
        self.assertHealed()
