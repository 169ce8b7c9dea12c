"""C{txconsul snapshot decode} shows objects as the HTTP API does, and loses none of their bytes."""

import json
import re
from pathlib import Path

from tests import released, slow
from tests.cli.snapshot_files import SnapshotCommandTestCase, archive_of, state_of
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command

#: It has config entries of each kind, and a peering.
FULL = str(Path(released.__file__).with_name("data") / "0.14.0" / "backup.snap")
#: The fields that servers set.
COMPUTED = re.compile("CreateIndex|ModifyIndex|Hash|Status|Legacy.*")


def without_computed(data):
    return json.loads(data, object_pairs_hook=lambda pairs: {n: v for n, v in pairs if not COMPUTED.fullmatch(n)})


class DecodeTests(SnapshotCommandTestCase):
    def decoded(self, file, type_):
        lines = map(json.loads, self.command("snapshot", "decode", file).out.splitlines())
        return [line["Data"] for line in lines if line["Type"] == type_]

    def stored(self, entry):
        return without_computed(self.ask("GET", f"config/{entry['Kind']}/{entry.get('Name', 'mesh')}").body)

    @slow
    def test_configEntries(self):
        """Each config entry is decoded as the API shows it, and C{config write} accepts that form."""
        self.start()
        self.ask("PUT", "snapshot", Path(FULL).read_bytes())
        self.cluster.advance(5)
        for entry in (data["Entry"] for data in self.decoded(FULL, "ConfigEntry")):
            if entry["Kind"] != "bound-api-gateway":  # only the leader writes these
                before = self.stored(entry)
                self.assertEqual(without_computed(json.dumps(entry)), before)
                outcome = self.command("config", "write", self.file(json.dumps(entry).encode()))
                self.assertEqual(outcome.status, 0, (entry, outcome.err))
                self.assertEqual(self.stored(entry), before)

    def test_peering(self):
        """A record that is stored as protobuf is shown with its fields."""
        self.assertEqual([peering["Meta"] for peering in self.decoded(FULL, "Peering")], [{"env": "test"}])

    def test_unknownKind(self):
        """A config entry of an unknown kind is shown with its fields, and bytes that are no text as base64."""
        request = pack("new") + pack({"Entry": {"Name": "a", "Hash": b"\xff\xff"}})
        file = self.file(archive_of(state_of((Command.CONFIG_ENTRY, request))))
        self.assertEqual(self.decoded(file, "ConfigEntry"), [{"Entry": {"Name": "a", "Hash": "//8="}}])

    def test_keyThatIsNotUTF8(self):
        """The bytes of a key's name are shown in base64 if JSON cannot hold them."""
        file = self.file(archive_of(state_of(*((Command.KVS, {"Key": key}) for key in (b"a", b"a\xff")))))
        self.assertEqual([entry.get("KeyBase64") for entry in self.decoded(file, "KVS")], [None, "Yf8="])
