"""The files of a set are checked without an agent."""

import codecs
import json
import os

from tests.cli.commands.apply.set_case import CERTIFICATE, FilesTestCase, defaults, method, reads, rule
from tests.cli.invoking import invoke
from txconsul.cli.commands.apply.directory import read_directory
from txconsul.cli.commands.apply.marks import SetMark, make_mark, read_flags
from txconsul.cli.commands.apply.objects import Findings

#: Files, and a part of their error.
FAULTS = {
    "notes.txt": ("", "a set has only set.hcl"),
    "policy/a.hcl": (reads("a"), "a set has only set.hcl"),
    "config/web.jsn": (defaults("a"), "must end with .hcl or .json"),
    "config/empty.hcl": ("\n", "is empty"),
    "config/list.json": ("[]", "no JSON object"),
    "config/latin.hcl": (b'Kind = "mesh"\n# \xe9\n', "save the file as UTF-8"),
    "config/syntax.hcl": ('Kind = "mesh"\nTLS = =', "At 2:"),
    "config/field.hcl": ('Kind = "mesh"\n\nColour = 1', 'line 3: invalid config key "Colour"'),
    "config/two.hcl": ('Kind = "service-defaults"\nName = "b"\nName = "c"', 'line 3: Name is both "b" and "c"'),
    "config/weights.json": ({"Kind": "service-splitter", "Name": "a", "Splits": [{"Weight": 70}]}, "must be 100"),
    "config/half.json": (defaults("h", Meta={"a": "\ud800"}), "half of a character"),
    "config/bound.json": ({"Kind": "bound-api-gateway", "Name": "a"}, "the cluster itself"),
    "config/meta.json": (defaults("d", Meta={str(key): "" for key in range(64)}), "Meta exceeds"),
    "config/key.json": (CERTIFICATE | {"PrivateKey": "none"}, "private key"),
    "config/z.json": (defaults("WEB"), "is also in"),
    "policies/typo.hcl": ('key_prefx "a" { policy = "deny" }', 'line 1: unknown rule "key_prefx"'),
    "policies/near.hcl": ('servce_prefix "a" { policy = "write" }', 'did you mean "service_prefix"'),
    "policies/denial.hcl": ('coordinate = "deny"', '"coordinate" = "deny"'),
    "policies/nameless.hcl": ('key_prefix { policy = "read" }', "has no name"),
    "policies/capital.hcl": ('key "a" { policy = "DENY" }', "in lower case"),
    "policies/a b.hcl": (reads("a"), "invalid Name"),
    "policies/TXCONSUL-dns.hcl": (reads("a"), "the cluster itself"),
    "roles/field.hcl": ('\nPolices = ["a"]', 'line 2: unknown key "Polices"'),
    "roles/a.b.hcl": ('Policies = ["a"]', "only letters"),
    "roles/named.json": ({"Name": "other"}, 'Name is "other"'),
    "roles/id.json": ({"Policies": [{"ID": "1"}]}, "list of names"),
    "roles/identity.json": ({"ServiceIdentities": [{"ServiceName": "A"}]}, "invalid name"),
    "auth-methods/type.json": ({"Description": "a"}, "Type is missing"),
    "auth-methods/ttl.json": (method(MaxTokenTTL="5s"), "cannot be less"),
    "auth-methods/config.json": (method(Config={"JWKSUrls": "a"}), "invalid keys: JWKSUrls"),
    "auth-methods/leeway.json": (method(Config={"ClockSkewLeeway": 60}), "nanoseconds"),
    "auth-methods/format.json": (method(TokenNameFormat="${value.none}"), "invalid TokenNameFormat"),
    "auth-methods/rule.json": (method(BindingRules=[rule("a"), {"BindType": "role"}]), "BindingRules[1]: "),
    "auth-methods/rules.json": (method(BindingRules="a"), "a list of objects"),
    "keys/large": ("x" * (512 * 1024 + 1), "the limit is 524288"),
    "keys/a\tb": ("", "cannot be printed"),
}
TEXTS = {
    "config/web.hcl": 'Kind = "service-defaults"\nName = "web"\nMeta { owner = "José" }\n',
    "policies/a.hcl": reads("é/"),
    "roles/a.json": '{\n"Policies": ["a"]}\n',
}


class ValidationTests(FilesTestCase):
    def validate(self, files, *flags):
        return invoke("apply", "-validate", *flags, self.folder(files))

    def objects(self, files):
        self.folder(files)
        findings = Findings()
        found = read_directory(self.root, findings, lambda text: None).objects
        self.assertEqual(findings.problems, [])
        return {id: one.content for id, one in found.items()}

    def test_allFaults(self):
        """One run names each faulty file in one line, with its cause."""
        outcome = self.validate({"config/web.json": defaults("web")} | {path: row[0] for path, row in FAULTS.items()})
        lines = dict(line.removeprefix(f"{self.root}/").split(": ", 1) for line in outcome.err.splitlines()[:-1])
        self.assertEqual((outcome.status, len(lines)), (1, len(FAULTS)))
        for path, (_, words) in FAULTS.items():
            self.assertIn(words, lines[path.replace("\t", r"\x09")])

    def test_secretsInErrors(self):
        """The error of a file with a secret has its line, but none of its text."""
        for path, text in (
            ("auth-methods/a.hcl", b"\nConfig { OIDCClientSecret = hunter2 }"),
            ("auth-methods/a.hcl", b'\nConfig { ServiceAccountJWT "hunter2" }'),
            ("auth-methods/a.hcl", b'\nConfig { OIDCClientSecret = "hunter2\xe9" }'),
            ("config/a.hcl", b'Kind = "inline-certificate"\nPrivateKey = ["hunter2", "b"]'),
        ):
            error = self.validate({path: text}).err
            self.assertRegex(error, "hcl: (At|line) ")
            self.assertNotIn("hunter2", error)

    def test_emptyPolicy(self):
        """An empty file is a policy without rules, and gets a warning."""
        outcome = self.validate({"policies/a.hcl": ""})
        self.assertEqual(outcome.status, 0)
        self.assertIn("has no rules", outcome.err)

    def test_rulesWithoutEffect(self):
        """An unknown rule that denies nothing and resembles no known one gets only a warning."""
        for text in (
            'coordinate = "write"',
            'coordinate_prefix "" { policy = "read" }',
            'identity_prefix "" { policy = "read" }',
            'partition "a" { mesh = "write" }',
        ):
            outcome = self.validate({"policies/a.hcl": reads("a/") + text})
            self.assertEqual(outcome.status, 0, outcome.err)
            self.assertRegex(outcome.err, "^Warning: .* has no effect")

    def test_editorFile(self):
        """Only a run knows whether an editor's file is a key already, so C{-validate} warns."""
        outcome = self.validate({"keys/db~": ""})
        self.assertEqual(outcome.status, 0)
        self.assertIn("keys/db~: its name is that of a file which an editor", outcome.err)

    def test_recordAsKey(self):
        """No file can stand for a record."""
        files = {"set.hcl": 'Name = "a" KeyPrefix = "txconsul/"', "keys/sets/pay/keys": ""}
        self.assertIn("have the records of sets", self.validate(files).err)

    def test_valueOfAdopt(self):
        """A value of C{-adopt} needs a type and a name, also if it comes from an unset variable."""
        for value in ("", "web", "key:"):
            self.assertIn("expected TYPE:NAME", self.validate({}, f"-adopt={value}").err)

    def test_ignored(self):
        """Names with a leading dot, and Markdown at the top, are no objects."""
        self.assertEqual(self.objects({".git/config": "", "keys/.gitkeep": "", "README.md": ""}), {})

    def test_links(self):
        """Links to files and to folders, and pipes, are not read."""
        self.folder({"keys/a": ""})
        (self.root / "keys/file").symlink_to("a")
        (self.root / "keys/folder").symlink_to(".")
        os.mkfifo(self.root / "keys/pipe")
        self.assertEqual(invoke("apply", "-validate", str(self.root)).err.count("links or special files"), 3)

    def test_settings(self):
        """A set needs a valid name, and its keys need a prefix."""
        for text, words in (
            ('Name = "Shop"', "a-z"),
            ('Name = "a" KeyPrefix = "a"', "end with a slash"),
            ('Name = "a" KeyPrefix = "/a/"', "not start with one"),
            ('Name = "a" KeyPrefix = "a/../"', "between slashes"),
            ('Name = "a" Prefix = "a/"', 'unknown key "Prefix"'),
            ('Name = "a"', "keys need a KeyPrefix"),
        ):
            self.assertIn(words, self.validate({"set.hcl": text, "keys/a": ""}).err)

    def test_noSet(self):
        """A directory without C{set.hcl} is refused."""
        self.folder(TEXTS)
        self.assertIn("is not a set", invoke("apply", str(self.root / "config")).err)

    def test_otherSet(self):
        """C{-set} refuses another name, also if its value is empty, as from an unset variable."""
        statuses = [self.validate({}, f"-set={name}").status for name in ("shop", "pay", "")]
        self.assertEqual(statuses, [0, 1, 1])

    def test_json(self):
        """C{-validate} has a JSON document too."""
        self.assertEqual(json.loads(self.validate(TEXTS, "-format=json").out), {"Set": "shop", "Objects": 3})

    def test_windows(self):
        """A byte order mark and CR LF change only the values of keys."""
        saved = {path: codecs.BOM_UTF8 + text.replace("\n", "\r\n").encode() for path, text in TEXTS.items()}
        value = codecs.BOM_UTF8 + b"a\r\n"
        self.assertEqual(self.objects(saved | {"keys/a": value}), self.objects(TEXTS) | {("key", "shop/a"): value})

    def test_methodInHCL(self):
        """An auth method with blocks equals the one in JSON, and keeps its lists of one value."""
        key = json.dumps(method()["Config"]["JWTValidationPubKeys"])
        text = f"""type = "jwt"
            config {{ JWTValidationPubKeys = {key} JWTSupportedAlgs = ["ES256"] ClaimMappings {{ team = "team" }} }}
            binding_rules {{ selector = "value.team == \\"a\\"" bind_type = "role" bind_name = "a" }}"""
        found = self.objects({"auth-methods/ci.hcl": text})
        self.assertEqual(found, {("auth-method", "ci"): method("a")})

    def test_pluginType(self):
        """An auth method of a type that is not built in passes with a warning."""
        outcome = self.validate({"auth-methods/a.json": {"Type": "ldap"}})
        self.assertEqual(outcome.status, 0)
        self.assertIn("are not checked", outcome.err)

    def test_marks(self):
        """The marks of these files are stored in clusters, so no release may change them."""
        files = TEXTS | {
            "config/db.hcl": 'Kind = "service-intentions" Name = "db" Sources { Name = "web" Action = "allow" }',
            "config/r.hcl": 'Kind = "service-resolver" Name = "db" ConnectTimeout = "90s" Subsets { v1 {} }',
            "config/s.hcl": 'Kind = "service-splitter" Name = "db" Splits = [{ Weight = 33.333 }, { Weight = 66.667,'
            ' Service = "web" }]',
            "auth-methods/a.json": {"Type": "ldap", "MaxTokenTTL": "90s", "BindingRules": [rule("a")]},
        }
        marks = {type: make_mark("shop", type, name, content) for (type, name), content in self.objects(files).items()}
        released = {
            "auth-method": "shop:a6ebe11b:0987bed0",
            "policy": "shop:2e50be51:b349a944",
            "role": "shop:787308ee:21d51b88",
            "service-defaults": "shop:b2e6da8e:ed84f084",
            "service-intentions": "shop:b40113b3:653d245b",
            "service-resolver": "shop:973c2b37:6ad56a07",
            "service-splitter": "shop:a05c8162:104db2dc",
        }
        self.assertEqual(marks, released)
        self.assertEqual(read_flags(8268825966210999, ["shop"], "shop/a", b"1"), SetMark("shop"))
