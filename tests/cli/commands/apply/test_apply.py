"""C{txconsul apply} with a server in memory."""

import json
import re
from io import BytesIO

from tests import slow
from tests.cli.commands.apply.set_case import (
    ACL,
    CERTIFICATE,
    CHANGED,
    FILES,
    PADDING,
    PRIVATE_KEY,
    ROOT,
    SetTestCase,
    defaults,
    entries,
    intentions,
    method,
    reads,
    record_rule,
    resolver,
    rule,
    signed_token,
    splitter,
)
from txconsul.cli.commands import progress
from txconsul.cli.dispatch import dispatch
from txconsul.cli.interrupts import Interrupted
from txconsul.cli.kv_requests import OPERATIONS_MAX
from txconsul.providers.oidc.method import OIDCMethod


class HandTestCase(SetTestCase):
    """Changes the objects of L{FILES} by hand, in ways that keep their marks."""

    def edit(self, file):
        """Change an object, and return the file that agrees with it."""
        if file == "policies/a.hcl":
            policy = self.get("acl/policy/name/a")
            self.put(f"acl/policy/{policy['ID']}", policy | {"Rules": reads("hand/")})
            return reads("hand/")
        if file == "roles/ci.json":
            role = self.get("acl/role/name/ci")
            self.put(f"acl/role/{role['ID']}", role | {"Policies": []})
            return {"Policies": []}
        if file == "auth-methods/ci.json":
            self.ask("DELETE", f"acl/binding-rule/{self.rules()['ops']['ID']}")
            return method("ci")
        if file == "config/db.json":
            self.put("connect/intentions/exact?source=web&destination=db", {"Action": "deny"})
            return intentions("db", web="deny")
        self.put("kv/shop/colour", b"hand")
        return "hand"

    def rules(self):
        return {one["BindName"]: one for one in self.get("acl/binding-rules")}


@slow
class OutputTests(SetTestCase):
    def test_differencesOfIntentions(self):
        """A changed intention is shown without the fields that servers derive."""
        self.apply({"config/db.json": intentions("db", web="deny")})
        output = self.apply({"config/db.json": intentions("db", web="allow")})
        self.assertIn('Sources: + {"Action": "allow", "Name": "web"}\n', output)

    def test_differences(self):
        """A dry run shows what changes, in the order of the writes, and ends with status 2."""
        self.apply(FILES | {"roles/old.json": {}})
        lines = [
            *("update policy a", '    - key_prefix "a/" {', '    -   policy = "read"', "    - }"),
            *('    + key_prefix "b/" {', '    +   policy = "read"', "    + }"),
            *("update role ci", '    Description: (not set) -> "new"'),
            *("create service-defaults web", "update key shop/colour", "    value: 4 -> 5 bytes"),
            *("delete role old", "Set shop: 5 changes to make, 2 unchanged."),
            "It is not known whether a caller would be cut off.",
            "Only intentions are rehearsed, and not the change of service-defaults/web.",
        ]
        files = CHANGED | {path: FILES[path] for path in ("auth-methods/ci.json", "config/db.json")}
        output = self.apply(files | entries(defaults("web")), "-dry-run", "-prune", status=2)
        self.assertEqual((output.splitlines(), self.writes), (lines, []))

    def test_json(self):
        """C{-format=json} prints one document."""
        self.apply({"keys/a": "1", "keys/b": "1", "keys/c": "1"})
        document = json.loads(self.apply({"keys/a": "22", "keys/b": "1"}, "-format=json"))
        change = {"Action": "update", "Kind": "key", "Name": "shop/a", "File": f"{self.root}/keys/a"}
        expected = {"Set": "shop", "DryRun": False, "Unchanged": 1, "Kept": [{"Kind": "key", "Name": "shop/c"}]}
        expected["Forgotten"] = []
        self.assertEqual(document, expected | {"Changes": [change | {"Details": ["value: 1 -> 2 bytes"]}]})

    def test_secrets(self):
        """Values of keys, private keys and the C{Config} of auth methods are printed neither old nor new."""

        def files(secret, key):
            login = method(Config=method()["Config"] | {"BoundIssuer": secret})
            return {"keys/a": secret, "auth-methods/a.json": login} | entries(CERTIFICATE | {"PrivateKey": key})

        self.apply(files("old-secret", PRIVATE_KEY))
        new = files("new-secret", PRIVATE_KEY + "\n")
        output = self.apply(new, name="pay", status=1) + self.apply(new, "-dry-run", "-format=json", status=2)
        output += self.apply(new)
        self.assertNotRegex(output, "-secret|BEGIN")
        self.assertIn('PrivateKey: "<hidden>" -> "<hidden, new>"', output)

    def test_passwordInURL(self):
        """The password in a URL is not printed."""
        self.apply(entries(defaults("web", Meta={"docs": "https://me:old-secret@a"})))
        output = self.apply(entries(defaults("web", Meta={"docs": "https://me:new-secret@a"})))
        self.assertIn('Meta.docs: "<hidden>" -> "<hidden, new>"', output)

    def test_credentialInHeader(self):
        """The value of a header with a credential is not printed, but the rest of its route is."""

        def files(token, path):
            destination = {"PrefixRewrite": path, "RequestHeaders": {"Set": {"Authorization": token}}}
            route = {"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": destination}
            return entries(defaults("web"), {"Kind": "service-router", "Name": "web", "Routes": [route]})

        self.apply(files("old-secret", "/old"))
        output = self.apply(files("new-secret", "/new"), "-dry-run", status=2)
        self.assertNotIn("-secret", output)
        self.assertRegex(output, '"/new".*"Authorization": "<hidden, new>"')

    def test_newPolicyAndRole(self):
        """The review of a new policy has its rules, and that of a new role its links."""
        lines = self.apply(FILES, "-dry-run", status=2).splitlines()
        self.assertEqual(lines[:2], ["create policy a", '    + key_prefix "a/" {'])
        self.assertEqual(lines[4:6], ["create role ci", '    Policies: + "a"'])

    def failure(self, files, *flags, **options):
        """Return the JSON document of a run that fails."""
        outcome = self.command("apply", "-format=json", *flags, self.folder(files), **options)
        self.assertEqual(outcome.status, 1)
        return json.loads(outcome.out)

    def test_problemsInJSON(self):
        """With C{-format=json}, each problem has the kind of its cause."""
        self.apply({"keys/a": "1", "keys/b": "1"})
        self.put("kv/shop/a", b"2")
        self.put("kv/shop/c", b"2")
        for kind, document in [
            ("invalid", self.failure({"set.hcl": "="})),
            ("invalid", self.failure({"notes.txt": ""})),
            ("drift", self.failure({"keys/a": "1"})),
            ("ownership", self.failure({"keys/c": "1"})),
            ("deletion", self.failure({}, "-prune", "-adopt=all")),
            ("permission", self.failure({}, token=self.token(""))),
            ("order", self.failure(entries(splitter("web", "")))),
        ]:
            self.assertEqual({problem["Kind"] for problem in document["Problems"]}, {kind})

    def test_failedWriteInJSON(self):
        """The document of a run that has lost its agent has the changes that were made."""
        self.cut_off_after(3)
        document = self.failure({"policies/a.hcl": "", "keys/a": ""})
        self.assertEqual([change["Name"] for change in document["Changes"]], ["a"])
        self.assertEqual([problem["Kind"] for problem in document["Problems"]], ["unreachable"])

    def test_controlCharacters(self):
        """Control characters of stored rules are printed as text."""
        self.put("acl/policy", {"Name": "a", "Rules": "# \x1b[2J\n"})
        self.assertIn(r"- # \x1b[2J", self.apply({"policies/a.hcl": ""}, "-adopt"))

    def on_terminal(self, **environment):
        class Terminal(BytesIO):
            def isatty(self):
                return True

        out, err = Terminal(), Terminal()
        words = ["apply", "-dry-run", self.folder({"keys/a": ""})]
        dispatch(words, {"CONSUL_HTTP_TOKEN": ROOT, **environment}, BytesIO(), out, err, self.connect)
        return out.getvalue(), err.getvalue()

    def test_colours(self):
        """A terminal gets colours, unless C{NO_COLOR} is set."""
        self.assertIn(b"\x1b[32mcreate\x1b[0m key", self.on_terminal()[0])
        self.assertNotIn(b"\x1b", self.on_terminal(NO_COLOR="1")[0])

    def test_progress(self):
        """Only a terminal is told of the progress."""
        self.patch(progress, "_SECONDS", 0)
        self.assertIn(b"Checking changes: 0 of 1\n", self.on_terminal()[1])
        self.assertNotIn("Checking", self.apply({"keys/a": ""}))

    def test_risks(self):
        """An entry that allows traffic without TLS gets the warning of C{config write}."""
        files = {"config/mesh.json": {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": True}}
        self.assertIn("allows insecure settings", self.apply(files))


@slow
class OwnershipTests(HandTestCase):
    def test_editStopsRun(self):
        """An object that was changed by hand stops the next run, until C{-adopt=all} undoes the change."""
        self.apply(FILES)
        for file in FILES:
            self.edit(file)
            self.assertRefused("since the last run", FILES | {"keys/new": ""})
            self.assertIn("1 change,", self.apply(FILES, "-adopt=all"))
            self.assertSettled(FILES)

    def test_fileAgrees(self):
        """After a file has taken over a change by hand, later changes of that file need no flag."""
        self.apply(FILES)
        for file in FILES:
            self.apply(FILES | {file: self.edit(file)})
            self.apply(FILES)

    def test_roundedNumber(self):
        """A number that the servers round is no change by hand."""
        for number in (2**53 + 1, -(2**63) - 1, 12345678901234567891, 10**22 + 1, 1e19):
            files = entries({"Kind": "proxy-defaults", "Name": "global", "Config": {"a": {"b": [number]}}})
            self.apply(files)
            self.assertSettled(files)

    def test_numberAsText(self):
        """A large number in a field for text keeps all its digits."""
        self.apply(entries({"Kind": "service-defaults", "Name": "web", "Meta": {"id": 2**53 + 1}}))
        self.assertEqual(self.get("config/service-defaults/web")["Meta"]["id"], str(2**53 + 1))

    def test_equalButForeign(self):
        """An object that was made by hand needs C{-adopt}, also if it equals its file."""
        self.put("kv/shop/a", b"1")
        self.assertRefused("-adopt=key:shop/a takes it over", {"keys/a": "1"})

    def test_otherSet(self):
        """Each object of another set needs C{-adopt-from}; C{-adopt} is not enough."""
        self.apply(FILES)
        for file, data in FILES.items():
            self.assertRefused("-adopt-from", {file: data}, "-adopt", name="pay")
        self.apply(FILES, "-adopt-from=shop", name="pay")
        self.assertSettled(FILES, name="pay")
        self.assertIn("0 changes", self.apply({}, "-prune"))

    def test_keysOfPrograms(self):
        """Keys with flags or a lock are not adopted."""
        self.put("kv/shop/flags?flags=7", b"")
        self.put(f"kv/shop/locked?acquire={self.put('session/create', {'Checks': []})['ID']}", b"")
        self.assertRefused("flags of another program", {"keys/flags": ""}, "-adopt")
        self.assertRefused("has locked it", {"keys/locked": ""}, "-adopt")

    def test_renamedBuiltin(self):
        """A built-in policy is not adopted under another name either."""
        policy = self.get("acl/policy/name/global-management")
        self.put(f"acl/policy/{policy['ID']}", policy | {"Name": "root"})
        self.assertRefused("the cluster itself", {"policies/root.hcl": policy["Rules"]}, "-adopt")

    def test_adoptedPolicy(self):
        """An adopted policy keeps its ID, the spelling of its name, its description and its datacenters."""
        made = self.put("acl/policy", {"Name": "App", "Description": "for it", "Datacenters": ["dc1"]})
        self.apply({"policies/app.hcl": reads("a/")}, "-adopt")
        policy = self.get(f"acl/policy/{made['ID']}")
        self.assertEqual((policy["Name"], policy["Datacenters"], policy["Rules"]), ("App", ["dc1"], reads("a/")))
        self.assertRegex(policy["Description"], r"^for it \[txconsul-set:shop:")

    def test_addedRule(self):
        """A binding rule that was added by hand stops the run, and C{-adopt=all} deletes it."""
        self.apply(FILES)
        self.put("acl/binding-rule", rule("hand") | {"AuthMethod": "ci"})
        self.assertRefused("since the last run", FILES)
        self.apply(FILES, "-adopt=all")
        self.assertEqual({*self.rules()}, {"ci", "ops"})

    def test_rulesInPlace(self):
        """Surplus binding rules are deleted first, and a changed one keeps its ID."""
        self.apply(FILES)
        ids = {one["ID"] for one in self.rules().values()}
        self.apply(FILES | {"auth-methods/ci.json": method("dev")})
        self.assertEqual([one.method for one in self.writes if "binding-rule" in one.target], ["DELETE", "PUT"])
        self.assertIn(self.rules()["dev"]["ID"], ids)

    def test_otherType(self):
        """The type of an auth method cannot change."""
        self.apply(FILES)
        self.assertRefused("cannot change", FILES | {"auth-methods/ci.json": {"Type": "ldap"}, "policies/b.hcl": ""})


@slow
class AccidentTests(SetTestCase):
    POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 5\n"

    def test_editorFiles(self):
        """A file that an editor has left behind becomes a key only if a flag names it, once."""
        for name in ("db~", "a/db.orig", "a/#db#"):
            files = {f"keys/{name}": ""}
            self.assertRefused("an editor or a merge has left behind", files, "-adopt=all")
            self.apply(files, f"-adopt=key:shop/{name}")
            self.apply({f"keys/{name}": "changed"})

    def test_similarNames(self):
        self.apply({f"keys/{name}": "" for name in ("a~b", "#1", "db.origin", "~", "old~/a")})

    def test_pointer(self):
        """A pointer of Git LFS neither becomes a key nor replaces a value, unless a flag names the key."""
        self.assertRefused("pointer of Git LFS", {"keys/a": self.POINTER})
        self.apply({"keys/a": "value"})
        self.assertRefused("pointer of Git LFS", {"keys/a": self.POINTER})
        self.apply({"keys/a": self.POINTER}, "-adopt=key:shop/a")
        self.assertSettled({"keys/a": self.POINTER})


@slow
class PruningTests(HandTestCase):
    def test_onlyWithFlag(self):
        """Only C{-prune} deletes: entries and keys, and then methods, roles and policies."""
        self.apply(FILES | PADDING)
        self.assertEqual((self.apply(PADDING).count("keep "), self.writes), (5, []))
        deleted = [line.split()[1] for line in self.apply(PADDING, "-prune").splitlines()[:-1]]
        self.assertEqual(deleted, ["service-intentions", "key", "auth-method", "role", "policy"])
        self.assertNotIn("keep", self.apply(PADDING))

    def test_half(self):
        """More than half of a set is deleted only with C{-allow-mass-delete}."""
        self.apply(PADDING)
        self.assertRefused("4 of the set's 6", dict([*PADDING.items()][:2]), "-prune")
        self.apply(dict([*PADDING.items()][:3]), "-prune")
        self.apply({}, "-prune", "-allow-mass-delete")
        self.assertIsNone(self.get("kv/shop/?recurse"))

    def test_copies(self):
        """Copies of the set's objects, with their marks, are not deleted."""
        self.apply(FILES)
        self.put("kv/shop/copy", b"blue")
        self.put("config", self.get("config/service-intentions/db") | {"Name": "copy"})
        self.put("acl/policy", self.get("acl/policy/name/a") | {"ID": "", "Name": "copy"})
        self.assertSettled(FILES)

    def test_edited(self):
        """An object that was changed by hand is deleted only if C{-adopt} names it."""
        self.apply(FILES | PADDING)
        self.edit("config/db.json")
        self.assertRefused("since the last run", PADDING, "-prune")
        self.assertIn("5 changes", self.apply(PADDING, "-prune", "-adopt=Service-Intentions:DB"))

    def test_token(self):
        """A policy or role that a token has is not deleted."""
        self.apply(FILES | PADDING)
        token = self.put("acl/token", {"Policies": [{"Name": "a"}], "Roles": [{"Name": "ci"}]})
        output = self.apply(PADDING, "-prune", "-adopt", status=1)
        self.assertEqual((output.count(f"the token {token['AccessorID']}"), self.writes), (2, []))

    def test_tokenOfLogin(self):
        """The refusal to delete a role that a login's token has names steps, after which it is deleted."""
        files = {"roles/ci.json": {}, "auth-methods/ci.json": method("ci", MaxTokenTTL="1h")} | PADDING
        self.apply(files)
        self.ask("POST", "acl/login", {"AuthMethod": "ci", "BearerToken": signed_token(team="ci")})
        files["auth-methods/ci.json"]["BindingRules"] = []
        without_role = {path: data for path, data in files.items() if path != "roles/ci.json"}
        refusal = self.apply(without_role, "-prune", status=1)
        self.assertRegex(refusal, "auth method ci .* removal of its binding rules. Then wait until .* expired, at 2")
        self.apply(files, "-prune")
        self.command(*re.search('"txconsul (.*)"', refusal)[1].split())
        self.assertIn("delete role ci", self.apply(without_role, "-prune"))

    def test_emptyFolder(self):
        """A folder without any entry prevents deletions, unless C{-allow-mass-delete} is given."""
        self.apply({"keys/common/a": ""} | PADDING)
        self.folder(PADDING)
        (self.root / "keys/common").mkdir()
        self.assertIn("keys/common: this folder is empty", self.command("apply", "-prune", str(self.root)).err)
        self.assertEqual((self.writes, self.command("apply", str(self.root)).status), ([], 0))
        self.assertIn(b"delete key", self.command("apply", "-prune", "-allow-mass-delete", str(self.root)).out)

    def test_failedCheckout(self):
        """A folder with only C{.git}, as a failed checkout of a submodule leaves it, counts as empty."""
        self.apply({"keys/common/a": ""} | PADDING)
        self.assertRefused("keys/common: this folder is empty", {"keys/common/.git": "gitdir: x"} | PADDING, "-prune")

    def test_gitkeep(self):
        """A folder with only C{.gitkeep} is empty on purpose."""
        self.apply({"keys/common/a": ""} | PADDING)
        self.assertIn("delete key", self.apply({"keys/common/.gitkeep": ""} | PADDING, "-prune"))

    def test_tokenMeanwhile(self):
        """A policy that a token gets during the run is not deleted."""
        self.apply(FILES | PADDING)
        self.before_write = lambda number: number or self.put("acl/token", {"Policies": [{"Name": "a"}]})
        self.assertIn("Stopped after 4 of 5", self.apply(PADDING, "-prune", status=1))

    def test_named(self):
        """A policy that a role names, or a role that a binding rule names, is not deleted, whoever owns those."""
        self.apply({"policies/a.hcl": "", "roles/ops.json": {}} | PADDING)
        self.apply({"roles/b.json": {"Policies": ["a"]}, "auth-methods/m.json": method("ops")}, name="pay")
        self.assertRefused("policy a: it is in no file, but the role b names it", PADDING, "-prune")
        self.assertRefused("role ops: it is in no file, but the auth-method m names it", PADDING, "-prune")

    def test_missingPolicy(self):
        """A role needs its policies in the set or in the cluster."""
        self.assertRefused("the policy b is neither", FILES | {"roles/ci.json": {"Policies": ["a", "b"]}})


@slow
class PermissionTests(SetTestCase):
    TEAM = 'service_prefix "shop" { policy = "write" } key_prefix "shop/" { policy = "write" }' + record_rule()

    def test_team(self):
        """A token for the set's own services and keys can create, change and delete them."""
        token = self.token(self.TEAM)
        self.put("config", defaults("pay"))
        self.apply(entries(defaults("shop"), resolver("shop", "v1"), splitter("shop", "v1")) | PADDING, token=token)
        output = self.apply(entries(defaults("shop", "tcp")) | PADDING, "-prune", token=token)
        self.assertIn("3 changes", output)
        self.assertNotIn("policies", output)

    def test_unlistedObjectsOfTheSet(self):
        """C{-prune} says so if the set has objects that the token may not list."""
        self.apply({"policies/a.hcl": ""})
        self.assertIn("has policies that cannot be pruned", self.apply({}, "-prune", token=self.token(self.TEAM)))

    def test_hiddenRouter(self):
        """If the servers refuse to remove a subset, the error says that a hidden router may use it."""
        token = self.token(self.TEAM)
        self.apply(entries(defaults("shop"), resolver("shop", "v1", "v2")), token=token)
        routes = [{"Destination": {"Service": "shop", "ServiceSubset": "v1"}}]
        self.apply(entries(defaults("pay"), {"Kind": "service-router", "Name": "pay", "Routes": routes}), name="pay")
        files = entries(defaults("shop"), resolver("shop", "v2"))
        self.assertIn("a router that the token may not read", self.apply(files, token=token, status=1))
        self.assertRefused("the service-router pay of the set pay", files)

    def test_lacking(self):
        """Each permission that a write would need is asked for first."""
        token = self.token(self.TEAM + ' key "shop/hidden" { policy = "deny" } service "db" { policy = "read" }')
        self.put("kv/shop/hidden", b"")
        redirect = {"Kind": "service-resolver", "Name": "shop", "Redirect": {"Service": "pay"}}
        patched = defaults("shop", UpstreamConfig={"Defaults": {"EnvoyClusterJSON": "{}"}})
        for words, files in {
            'key:read on "shop/hidden"': {"keys/hidden": ""},
            'service:write on "db"': entries(defaults("db")),
            'intention:write on "shop"': entries(intentions("shop", web="allow")),
            'service:read on "pay"': entries(redirect),
            "mesh:write": entries(patched),
            "policies cannot be read": {"policies/a.hcl": ""},
        }.items():
            self.assertRefused(words, PADDING | entries(defaults("shop-a")) | files, token=token)

    def test_unknownToken(self):
        """An unknown token is an error, not a token that may list nothing."""
        self.assertRefused("ACL not found", {}, "-prune", token="00000000-1111-2222-3333-444444444444")

    def test_hiddenSecret(self):
        """In a dry run of a token that only reads, a hidden secret counts as unchanged, and as no change by hand."""

        async def check(method):
            """The provider is not asked."""

        self.patch(OIDCMethod, "check", check)
        config = {"OIDCDiscoveryURL": "https://id.example", "OIDCClientID": "a", "OIDCClientSecret": "b"}
        files = {"auth-methods/a.json": {"Type": "oidc", "Config": config | {"AllowedRedirectURIs": ["http://a/"]}}}
        self.apply(files)
        self.assertIn(
            "count as unchanged", self.apply(files, "-dry-run", token=self.token('acl = "read"' + record_rule()))
        )
        files["auth-methods/a.json"]["Config"] |= {"OIDCClientID": "c", "OIDCClientSecret": "d"}
        self.apply(files, "-dry-run", token=self.token('acl = "read"' + record_rule()), status=2)

    def test_filteredOrder(self):
        """A change that depends on an entry which the token cannot read gets a warning, and is tried."""
        self.put("config", defaults("db"))
        rules = 'service "shop" { policy = "write" } service "db" { policy = "read" }' + record_rule()
        self.put("config", {"Kind": "service-resolver", "Name": "pay"})
        files = entries(splitter("shop", ""))
        self.assertRefused("in no order", files)
        self.assertIn("the token cannot read", self.apply(files, "-dry-run", token=self.token(rules), status=2))


@slow
class InterferenceTests(HandTestCase):
    def test_changedMeanwhile(self):
        """An object that somebody changes during the run is not overwritten."""
        for file in FILES:
            self.reconnect()
            self.apply(FILES, "-adopt=all")
            edited = []
            self.before_write = lambda number, file=file, edited=edited: number or edited.append(self.edit(file))
            files = FILES | {f"policies/0{len(file)}{file[0]}.hcl": "", file: CHANGED[file]}
            self.assertIn("during this run", self.apply(files, status=1))
            self.reconnect()
            self.apply(FILES | {file: edited[0]})

    def test_createdMeanwhile(self):
        """An object that somebody creates during the run is not overwritten."""
        large = "x" * 500_000
        for number, (file, data, path, body) in enumerate(
            [
                ("auth-methods/a.json", method(), "acl/auth-method", method(Name="a", BindingRules=None)),
                ("config/a.json", defaults("a"), "config", defaults("a", "grpc")),
                ("keys/a", "1", "kv/shop/a", b"2"),
                ("keys/large", large, "kv/shop/large", b"2"),
            ]
        ):
            body = {name: value for name, value in body.items() if value} if isinstance(body, dict) else body
            self.before_write = lambda writes, path=path, body=body: writes or self.put(path, body)
            self.assertIn("during this run", self.apply({f"policies/{number}.hcl": "", file: data}, status=1))

    def test_status(self):
        """A route is written although the run's own change of its gateway has changed its status."""

        def files(listener, weight):
            listeners = [{"Name": listener, "Port": 80, "Protocol": "http"}]
            route = {"Kind": "http-route", "Name": "all", "Parents": [{"Name": "front", "SectionName": "a"}]}
            route["Rules"] = [{"Services": [{"Name": "web", "Weight": weight}]}]
            return entries(defaults("web"), {"Kind": "api-gateway", "Name": "front", "Listeners": listeners}, route)

        self.before_write = lambda number: self.cluster.advance(2)
        self.apply(files("a", 1))
        self.cluster.advance(2)
        self.apply(files("b", 2))
        self.assertEqual(len(self.object_writes), 3)

    def test_cutOff(self):
        """After a run that was cut off at any write, the next one finishes without a flag."""
        for files in (FILES, CHANGED, FILES):
            self.apply(files, "-dry-run", status=2)
            for writes in range(30):
                self.cut_off_after(writes)
                outcome = self.command("apply", str(self.root))
                if not outcome.status:
                    break
                self.assertRegex(outcome.err, r"reset by peer\nStopped after \d of \d change")
            self.reconnect()
            self.assertSettled(files)

    def test_signal(self):
        """A signal ends the run with the number of its changes."""
        self.cut_off_after(7, Interrupted(15))
        self.assertIn("auth-method ci: interrupted\nStopped after 2 of 5 changes.", self.apply(FILES, status=1))

    def test_manyKeys(self):
        """Keys are written in transactions within the limits, and one that is too large for them by itself."""
        files = {f"keys/a{number}": "" for number in range(OPERATIONS_MAX + 1)}
        files |= {f"keys/b{number}": "x" * 200_000 for number in "12"}
        files["keys/c"] = "x" * 512 * 1024
        self.apply(files)
        self.assertEqual([one.target[:7] for one in self.object_writes], ["/v1/txn"] * 3 + ["/v1/kv/"])
        self.assertSettled(files)


@slow
class SecondaryTests(SetTestCase):
    """A client agent of a secondary datacenter."""

    def setUp(self):
        """Each test starts its own cluster."""

    def start_with(self, **settings):
        options = {"clients": 1, "datacenters": ("dc1", "dc2")}
        self.start("dc2-client1", configuration={"primary_datacenter": "dc1", **settings}, **options)
        self.cluster.advance(20)

    def test_places(self):
        """Shared objects are compared and written in the primary datacenter, the others in the agent's."""
        self.start_with(acl=ACL | {"enable_token_replication": True})
        for files in (FILES, CHANGED):
            self.apply(files)
            self.assertSettled(files)
        self.assertEqual((self.get("acl/auth-methods?dc=dc1"), self.get("kv/shop/?recurse&dc=dc1")), ([], None))
        self.agent = self.cluster["client1"]
        self.assertIn("0 changes", self.apply(CHANGED, "-datacenter=dc2"))

    def test_secondStage(self):
        """A pipeline's run in another datacenter accepts the first one's writes, but not a rollback by hand."""
        self.start_with(acl=ACL | {"enable_token_replication": True})
        self.apply(FILES, "-datacenter=dc1")
        self.apply(FILES)
        old = self.get("config/service-intentions/db?dc=dc1")
        self.apply(CHANGED, "-datacenter=dc1")
        self.assertIn("2 changes", self.apply(CHANGED))
        self.put("config", old)
        self.assertRefused("since the last run", CHANGED)

    def test_users(self):
        """Pruning sees the local tokens and the binding rules of both datacenters."""
        self.start_with(acl=ACL | {"enable_token_replication": True})
        self.apply({f"roles/{name}.json": {} for name in ("dc1", "dc2", "bound")} | PADDING)
        self.cluster.advance(5)
        for name in ("dc1", "dc2"):
            self.put(f"acl/token?dc={name}", {"Local": True, "Roles": [{"Name": name}]})
        self.apply({"auth-methods/a.json": method("bound")}, "-datacenter=dc1", name="pay")
        self.assertEqual(self.apply(PADDING, "-prune", status=1).count("it is in no file"), 3)

    def test_localToken(self):
        """A local token can apply keys, and is told where it lacks the permission for an entry."""
        self.start_with(acl=ACL | {"enable_token_replication": True})
        token = self.put("acl/token", {"Local": True, "Policies": [{"Name": "global-management"}]})["SecretID"]
        self.apply(PADDING, token=token)
        self.assertRefused("in the primary datacenter", entries(defaults("web")), token=token)

    def test_globalTokens(self):
        """An auth method for global tokens is refused before the first write."""
        self.start_with(acl=ACL | {"enable_token_replication": True})
        self.assertRefused(
            "only be used in the primary", FILES | {"auth-methods/a.json": method(TokenLocality="global")}
        )

    def test_withoutTokens(self):
        """Without the replication of tokens, only a set with auth methods is refused."""
        self.start_with(acl=ACL)
        self.assertRefused("does not replicate tokens", FILES)
        self.apply({path: data for path, data in FILES.items() if not path.startswith("auth")})

    def test_withoutACLs(self):
        """Without ACLs, entries can be changed, and ACL objects are refused."""
        self.start_with()
        for protocol in ("http", "grpc", "tcp"):
            self.apply(entries(defaults("web", protocol)))
        self.assertRefused("ACLs are disabled", FILES)
