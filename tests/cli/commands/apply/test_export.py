"""C{txconsul export} with a server in memory."""

import os
import stat
from pathlib import Path

from tests import ROOT as CHECKOUT
from tests import slow
from tests.cli.commands.apply.set_case import ACL, CERTIFICATE, ROOT, SetTestCase, defaults, method, reads, rule
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.records.codec.apipath import key_path

EXAMPLE = CHECKOUT / "examples" / "deploy"


@slow
class ExportTests(SetTestCase):
    def setUp(self):
        self.start(configuration={"acl": ACL, "disable_kv_key_validation": True})

    def export(self, token=ROOT):
        """Export the cluster, and return the names of the objects' files, and the messages."""
        self.parent = Path(self.mktemp())
        self.directory = self.parent / "set"
        outcome = self.command("export", "-set=shop", "-key-prefix=shop/", str(self.directory), token=token)
        self.assertEqual(outcome.status, 0, outcome.err)
        paths = [path for path in self.parent.rglob("*") if path.is_file() and path.parent != self.directory]
        return {str(path.relative_to(self.directory)) for path in paths}, outcome.err

    def fill(self):
        self.put("config", defaults("../.web"))
        self.put("connect/intentions/exact?source=a&destination=*", {"Action": "deny"})
        self.put("acl/policy", {"Name": "team/app", "Rules": reads("a/").replace("\n", "\r\n")})
        self.put("acl/role", {"Name": "ci", "Policies": [{"Name": "team/app"}], "Description": "José"})
        self.put("acl/auth-method", {"Name": "ci", "Type": "jwt", "Config": method()["Config"]})
        self.put("acl/binding-rule", rule("ci") | {"AuthMethod": "ci"})
        self.put("kv/shop/a/%C3%A9", b"\xff\r\n")

    def test_adopted(self):
        """The exported files take over the cluster without changing more than the marks."""
        self.fill()
        files, messages = self.export()
        self.assertEqual((len(files), messages), (6, ""))
        output = self.command("apply", "-adopt", "-prune", str(self.directory)).out.decode()
        self.assertEqual(output.count("only its mark changes") + output.count("its value stays"), 6)
        self.assertIn(b"0 changes, 6 unchanged", self.command("apply", "-prune", str(self.directory)).out)

    def create_intention(self, **fields):
        self.ask("POST", "connect/intentions", {"SourceName": "a", "DestinationName": "b", "Action": "deny"} | fields)

    def test_intentionWithID(self):
        """A dry run says that intentions of the older API lose their IDs, by which a program may know them."""
        self.create_intention()
        self.export()
        output = self.command("apply", "-adopt", "-dry-run", str(self.directory)).out.decode()
        self.assertIn("adopt service-intentions b\n    its intentions lose their IDs\nSet", output)

    def test_intentionWithMeta(self):
        """An intention with C{Meta} gets its file, so that a rebuilt cluster denies too. A warning names the loss."""
        self.create_intention(Meta={"ticket": "7"})
        _, messages = self.export()
        self.assertIn('"deny"', (self.directory / "config/service-intentions/b.json").read_text())
        self.assertIn("service-intentions b: its intentions lose their Meta when its file is applied", messages)

    def test_private(self):
        """Only their owner may read the files and folders."""
        self.fill()
        self.export()
        self.assertEqual({stat.S_IMODE(path.stat().st_mode) for path in self.parent.rglob("*")}, {0o600, 0o700})

    def test_nameThatIsNotUTF8(self):
        """A key that is not UTF-8 is named, and gets no file with another name."""
        self.put("kv/shop/a%FF", b"")
        files, messages = self.export()
        self.assertEqual(files, set())
        self.assertIn("is not UTF-8", messages)

    def test_names(self):
        """Keys whose names cannot be files are named, and none leads out of the directory."""
        names = ["../../out", "/tmp/out", "a//b", "folder/", ".dot", "", "both", "x" * 300]
        for name in [*names, "both/file"]:
            self.put(key_path(f"shop/{name}").removeprefix("/v1/"), b"")
        files, messages = self.export()
        self.assertEqual(files, {"keys/both/file"})
        self.assertEqual({line.split()[3] for line in messages.splitlines()}, {f"shop/{name}:" for name in names})

    def test_leftOut(self):
        """Objects with secrets, those that a file cannot describe, and those of other sets are named."""
        self.apply({"roles/theirs.json": {}, "keys/theirs": ""}, name="pay")
        self.put("config", CERTIFICATE)
        config = {"Host": "https://a", "CACert": CERTIFICATE["Certificate"], "serviceaccountjwt": "e30.e30.c2VjcmV0"}
        self.put("acl/auth-method", {"Name": "k8s", "Type": "kubernetes", "Config": config})
        self.put("acl/policy", {"Name": "limited", "Datacenters": ["dc1"]})
        self.put("acl/policy", {"Name": "unknown", "Rules": 'keys "a" { policy = "write" }'})
        self.put("kv/shop/flags?flags=1", b"")
        self.put("txconsul/kv/shop/expires?ttl=1h", b"")
        files, messages = self.export()
        self.assertEqual((files, messages.count("Left out: ")), (set(), 8))

    def test_gitAttributes(self):
        """Git is told to leave the line ends of values alone, as in the example."""
        self.export()
        self.assertEqual((self.directory / ".gitattributes").read_text(), (EXAMPLE / ".gitattributes").read_text())
        self.assertIn("\nkeys/** -text\n", (EXAMPLE / ".gitattributes").read_text())

    def test_credential(self):
        """An entry with a credential is named with its field, but without its value."""
        self.put("config", defaults("web", Meta={"api_key": "s3cret"}))
        warning = "Warning: service-defaults web: its file may have a credential, in Meta.api_key\n"
        self.assertEqual(self.export()[1], warning)

    def test_roleWithoutItsPolicy(self):
        """A role whose policy is left out gets a warning."""
        self.put("acl/policy", {"Name": "limited", "Datacenters": ["dc1"]})
        self.put("acl/role", {"Name": "ci", "Policies": [{"Name": "limited"}, {"Name": "global-management"}]})
        warnings = [line for line in self.export()[1].splitlines() if line.startswith("Warning")]
        self.assertRegex("\n".join(warnings), r"^Warning: role ci: it needs the policy limited, which is left out.*$")

    def test_records(self):
        """The records of sets are neither exported nor named."""
        self.apply({"keys/a": ""})
        outcome = self.command("export", "-set=all", "-key-prefix=txconsul/", self.mktemp())
        self.assertEqual((outcome.out.split()[2], outcome.err), (b"0", ""))

    def test_laterRelease(self):
        """An entry with a field that only the servers know is left out, since its file would lack the field."""
        stored = ENTRIES.from_stored(defaults("web", Colour="red"))
        self.assertIn("its field Colour", str(self.assertRaises(Failed, ENTRIES.to_file, stored, "")))

    def test_narrowToken(self):
        """An export says that it lacks what the token may not read."""
        self.fill()
        files, messages = self.export(self.token(reads("shop/")))
        self.assertEqual(files, {"keys/a/é"})
        self.assertIn("policies, roles, auth methods: the token may not list them", messages)
        self.assertIn("objects that the token may not read", messages)

    def test_pipe(self):
        """A pipe in the directory's place is refused, and stays."""
        os.mkfifo(path := self.mktemp())
        self.assertEqual((self.command("export", "-set=shop", path).status, Path(path).is_fifo()), (1, True))

    def test_notEmpty(self):
        """A directory with files is refused."""
        self.assertIn("is not empty", self.command("export", "-set=shop", self.folder({})).err)
