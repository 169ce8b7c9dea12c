"""The manual's page about sets, and the config entries of the whole manual and of the recordings, as sets."""

import contextlib
import json
import re
import shlex
import shutil
from pathlib import Path

from tests import ROOT, slow
from tests.cli.commands.apply.set_case import CERTIFICATE, SetTestCase
from tests.cli.commands.apply.set_case import ROOT as ROOT_TOKEN
from tests.cli.invoking import invoke
from tests.conformance.scenario import load_scenario, select
from tests.records.codec.entry_hashes import HASHES
from txconsul.cli.commands.apply.entry_order import ENTRY_KINDS
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.cli.commands.apply.marks import SetMark
from txconsul.cli.commands.apply.objects import SetChange, SetFile
from txconsul.cli.objects.datacenter_client import find_datacenters
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import Parsed
from txconsul.language.hcl.values import parse
from txconsul.net.http_client.agent_settings import read_settings
from txconsul.records.codec.apipath import api_path

_BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
#: What most entries depend on.
BASE = [
    {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
    {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": True},
]


def example_entries():
    """Yield the extension and the text of a file for each config entry of the manual and of the recordings."""
    for page in sorted((ROOT / "docs").rglob("*.md")):
        for _, block in _BLOCK.findall(page.read_text()):
            for text in re.split(r"(?m)^\$ .*\n|^(?=Kind *=)", block):
                with contextlib.suppress(TxconsulError):
                    if {"Kind", "kind"} & {*parse(text)}:
                        yield "hcl", text
    for name in select([]):
        for step in load_scenario(name).steps:
            if str(step.get("do")).partition("?")[0] == "PUT /v1/config" and "${" not in str(step) and "json" in step:
                yield "json", json.dumps(step["json"], default=str)
    yield from (("json", json.dumps(entry)) for entry in (CERTIFICATE, *(entry for entry, _ in HASHES)))


@slow
class ExampleSetTests(SetTestCase):
    def blocks(self):
        return _BLOCK.findall((ROOT / "docs" / "apply.md").read_text())

    def enter_copy(self):
        directory = Path(self.mktemp())
        shutil.copytree(ROOT / "examples" / "deploy", directory / "deploy")
        self.enterContext(contextlib.chdir(directory))

    def test_firstExample(self):
        """The page shows the files of C{examples/deploy}, and the output of their runs."""
        self.enter_copy()
        for line, shown in re.findall(r"(?m)^\$ (.*)\n((?:[^$].*\n)*)", self.blocks()[0][1]):
            program, *words = shlex.split(line)
            output = Path(words[0]).read_text() if program == "cat" else self.command(*words).out.decode()
            self.assertEqual(output.strip(), shown.strip(), line)

    def test_scripts(self):
        """The commands for CI have the statuses that the page says, and so have those that adopt the cluster."""
        self.enter_copy()
        statuses = []
        for _, block in self.blocks()[1:]:
            for line in re.findall(r"(?m)^txconsul ([^|\n]*)", block):
                statuses.append(self.command(*shlex.split(line)).status)
            shutil.rmtree("deploy")
        self.assertEqual(statuses, [0, 2, 0, 0, 0])

    def test_secondRun(self):
        """
        An entry equals its file after C{config write}, and after the write of a set. All kinds occur.

        Whole runs would list all kinds for each of several hundred entries.
        """
        cluster = find_datacenters(self.connect(read_settings(Parsed({}), {"CONSUL_HTTP_TOKEN": ROOT_TOKEN}, print)))
        kinds = set()
        for entry in BASE:
            self.put("config", entry)
        for extension, text in dict.fromkeys(example_entries()):
            if invoke("config", "write", f"-token={ROOT_TOKEN}", "-", agent=self, stdin=text.encode()).status:
                continue
            wanted = ENTRIES.from_file(SetFile("", f"entry.{extension}", text.encode()))
            path = api_path("/v1/config", wanted.type, wanted.name)
            by_hand = ENTRIES.from_stored(cluster.primary.read(path))
            list(ENTRIES.write(cluster, "shop", [SetChange(wanted, by_hand)]))
            by_set = ENTRIES.from_stored(cluster.primary.read(path))
            self.assertEqual([by_hand.content, by_set.content], [wanted.content] * 2)
            self.assertEqual(by_set.mark, SetMark("shop"), text)
            kinds.add(wanted.type)
        self.assertEqual({*ENTRY_KINDS} - kinds, {"sameness-group"})  # only Consul Enterprise has it
