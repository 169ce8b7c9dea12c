"""The remedy for a snapshot with an unknown type of record."""

import json
import re
import shlex

from tests.cli.snapshot_files import SnapshotCommandTestCase, archive_of, state_of
from tests.remedies import follows
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.remedies import unknown_records

UNTESTED = {}


class UnknownRecordTests(SnapshotCommandTestCase):
    @follows(unknown_records.move_through_api)
    def test_restore(self):
        """A restore names the unknown type, and its commands get the objects behind that record."""
        self.start()
        entry = pack("service-defaults") + pack({"Entry": {"Kind": "service-defaults", "Name": "web"}})
        records = (45, {"New": 1}), (Command.KVS, {"Key": "a", "Value": "1"}), (Command.CONFIG_ENTRY, entry)
        file = self.file(archive_of(state_of(*records)))
        error = self.command("snapshot", "restore", file).err
        self.assertIn("unknown type 45", error)
        lines = re.findall("'txconsul (.*?)'", error)
        _, decoded = [self.command(*shlex.split(line.replace("SNAPSHOT", shlex.quote(file)))) for line in lines]
        self.command(
            "config", "write", self.file(json.dumps(json.loads(decoded.out.splitlines()[-1])["Data"]["Entry"]).encode())
        )
        self.assertEqual([self.ask("GET", path).status for path in ("kv/a", "config/service-defaults/web")], [200, 200])
