"""The C{acl} commands, C{login} and C{logout}, against the API itself."""

import json
import os
import re
from io import BytesIO

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import Outcome
from tests.net.http_server.controlled import ROOT, Controlled
from tests.providers.sample_plugins import Believing
from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import dispatch
from txconsul.net.http_client.agent_settings import ClientSettings


class ACLCommandTests(SynchronousTestCase):
    """An agent with access control, and a command line with a token."""

    def setUp(self) -> None:
        self.it = Controlled()

    def connect(self, settings: ClientSettings) -> APIClient:
        """Make a request to the agent."""

        def exchange(request: APIRequest) -> APIResponse:
            headers = {name.lower().replace("-", "_"): value for name, value in request.headers.items()}
            body = request.body or b""
            answer = self.it.ask(request.method, request.target, body, **headers)  # type: ignore[arg-type]
            return APIResponse(answer.status, {}, BytesIO(answer.body))  # type: ignore[arg-type]

        return APIClient(settings, exchange)

    def run_(self, *words: str, token: str = ROOT, stdin: bytes = b"") -> Outcome:
        """Run a command."""
        out, err = BytesIO(), BytesIO()
        status = dispatch(words, {"CONSUL_HTTP_TOKEN": token}, BytesIO(stdin), out, err, self.connect)
        return Outcome(status, out.getvalue(), err.getvalue().decode())

    def shown(self, *words: str, stdin: bytes = b"") -> dict[str, object]:
        """The JSON output of a command."""
        outcome = self.run_(*words, "-format=json", stdin=stdin)
        self.assertEqual(outcome.status, 0, outcome.err)
        return json.loads(outcome.out)  # type: ignore[no-any-return]

    def test_tokens(self) -> None:
        """A token with a policy is created, read, changed and deleted."""
        self.shown("acl", "policy", "create", "-name=shop", "-rules=-", stdin=b'key "a" { policy = "read" }')
        made = self.shown("acl", "token", "create", "-description=one", "-policy-name=shop")
        id = str(made["AccessorID"])
        read = self.run_("acl", "token", "read", f"-accessor-id={id}")
        self.assertIn(b"Description:      one\n", read.out)
        self.assertIn(b" - shop\n", read.out)
        self.assertIn(b'key "a"', self.run_("acl", "token", "read", f"-accessor-id={id}", "-expanded").out)
        changed = self.shown("acl", "token", "update", f"-accessor-id={id}", "-append-service-identity=web:dc1,dc2")
        self.assertEqual(changed["ServiceIdentities"], [{"ServiceName": "web", "Datacenters": ["dc1", "dc2"]}])
        self.assertEqual(changed["Policies"], made["Policies"])
        gone = self.run_("acl", "token", "delete", f"-accessor-id={id}")
        self.assertEqual(gone.out.decode(), f'Token "{id}" deleted successfully\n')
        self.assertEqual(self.run_("acl", "token", "delete", f"-accessor-id={id}").status, 1)

    def test_tokenUpdates(self) -> None:
        """
        C{acl token update} changes only the fields whose flags are given. A flag replaces a list, its C{-append} form
        adds to it, and an empty value clears it.
        """
        for name in ("shop", "till"):
            self.shown("acl", "policy", "create", f"-name={name}")
            self.shown("acl", "role", "create", f"-name={name}", f"-policy-name={name}")
        granted = (
            ("Policies", "-policy-name=", "shop", "till", "Name"),
            ("Roles", "-role-name=", "shop", "till", "Name"),
            ("ServiceIdentities", "-service-identity=", "web", "db", "ServiceName"),
            ("NodeIdentities", "-node-identity=", "n1:dc1", "n2:dc1", "NodeName"),
        )
        flags = [f"{flag}{first}" for _, flag, first, _, _ in granted]
        made = self.shown("acl", "token", "create", "-description=old", *flags)

        def update(*flags: str) -> dict[str, object]:
            return self.shown("acl", "token", "update", f"-accessor-id={made['AccessorID']}", *flags)

        def same(one: dict[str, object], *but: str) -> None:
            for field in {"Description", *(row[0] for row in granted)} - {*but}:
                self.assertEqual(one[field], made[field], (field, but))

        self.assertEqual(update("-description=new")["Description"], "new")
        same(update("-description=old"))
        for field, flag, first, second, key in granted:
            names = [one.partition(":")[0] for one in (first, second)]

            def names_of(one: dict[str, object]) -> list[str]:
                return [link[key] for link in one[field]]  # type: ignore[attr-defined]  # noqa: B023

            changed = update(f"{flag}{second}")
            same(changed, field)
            self.assertEqual(names_of(changed), names[1:])
            self.assertEqual(names_of(update(f"-append{flag}{first}")), [names[1], names[0]])
            emptied = update(flag)
            self.assertFalse(emptied.get(field))
            same(emptied, field)
            merging = {"Policies": "policies", "Roles": "roles"}.get(field, f"{flag[1:-10]}-identities")
            self.assertEqual(names_of(update(f"-merge-{merging}", f"{flag}{first}")), names[:1])
        same(update())

    def test_otherUpdates(self) -> None:
        """An update changes only the given fields of policies, roles, auth methods and binding rules."""
        self.shown("acl", "policy", "create", "-name=p", "-description=d", '-rules=acl="read"', "-valid-datacenter=dc1")
        role = self.shown("acl", "role", "create", "-name=r", "-description=d", "-service-identity=web")
        self.it.granting.methods = Believing()
        more = ("-type=word", "-display-name=x", "-max-token-ttl=5m", "-token-locality=global")
        self.shown("acl", "auth-method", "create", "-name=m", "-description=d", "-config={}", *more)
        rule = self.shown(
            *("acl", "binding-rule", "create", "-method=m", "-description=d"),
            *("-bind-type=role", "-bind-name=r", "-selector=serviceaccount.name==b"),
        )
        for kind, which in {
            "policy": "-name=p",
            "role": f"-id={role['ID']}",
            "auth-method": "-name=m",
            "binding-rule": f"-id={rule['ID']}",
        }.items():
            before = self.shown("acl", kind, "read", which)
            changed = self.shown("acl", kind, "update", which, "-description=new")
            for field in {*before} - {"Hash", "ModifyIndex"}:
                self.assertEqual(changed[field], "new" if field == "Description" else before[field], (kind, field))
            self.assertFalse(self.shown("acl", kind, "update", which, "-description=").get("Description"))

    def test_kubernetesFlags(self) -> None:
        """
        C{-kubernetes-host} replaces the auth method's setting C{Host} even if that was stored in lower case, and keeps
        the other settings.
        """
        self.it.granting.methods = Believing()
        self.patch(Believing, "check", lambda methods, method: succeed(None))
        self.shown("acl", "auth-method", "create", "-name=m", "-type=word", '-config={"host": "a", "cacert": "b"}')
        changed = self.shown("acl", "auth-method", "update", "-name=m", "-kubernetes-host=c")
        self.assertEqual(changed["Config"], {"Host": "c", "cacert": "b"})

    def test_rulesWithoutEffect(self) -> None:
        """Unknown rules are accepted, with a warning that names file and line."""
        name = self.mktemp()
        with open(name, "w") as file:
            file.write('key "a" { policy = "read" }\nkey_prefx "shop/" { policy = "read" }')
        warning = 'unknown rule "key_prefx" has no effect; did you mean "key_prefix"?\n'
        for words in (("create", "-name=p"), ("update", "-name=p")):
            outcome = self.run_("acl", "policy", *words, f"-rules=@{name}")
            self.assertEqual((outcome.status, outcome.err), (0, f"Warning: {name}, line 2: {warning}"))

    def test_policiesAndRoles(self) -> None:
        """
        Updating a policy or a role keeps the fields that have no flag. A role can be listed and deleted by name, and
        reading a missing policy fails.
        """
        self.shown("acl", "policy", "create", "-name=shop", "-description=d")
        self.assertEqual(self.shown("acl", "policy", "update", "-name=shop", '-rules=acl="read"')["Description"], "d")
        role = self.shown("acl", "role", "create", "-name=r", "-policy-name=shop")
        changed = self.shown("acl", "role", "update", f"-id={role['ID']}", "-node-identity=n:dc1")
        self.assertEqual(changed["Policies"], role["Policies"])
        self.assertIn(b"r:\n   ID:           ", self.run_("acl", "role", "list").out)
        self.assertEqual(self.run_("acl", "role", "delete", "-name=r").status, 0)
        self.assertEqual(self.run_("acl", "policy", "read", "-name=absent").status, 1)

    def templatesAfter(self, *flags: str) -> list[int]:
        """Update a role and a token that have one templated policy, and return how many each has then."""
        counts = []
        for kind, field in (("role", "ID"), ("token", "AccessorID")):
            made = self.shown("acl", kind, "create", "-name=a", "-templated-policy=builtin/nomad-server")
            counts.append(str(self.shown("acl", kind, "update", f"-id={made[field]}", *flags)).count("TemplateName"))
        return counts

    def test_templatesReplacedByEmptyFile(self) -> None:
        """A file without templated policies removes the present ones."""
        self.assertEqual(self.templatesAfter(f"-replace-templated-policy-file={os.devnull}"), [0, 0])

    def test_templatesReplacedByEmptyValue(self) -> None:
        """An empty value removes the templated policies."""
        self.assertEqual(self.templatesAfter("-replace-templated-policy="), [0, 0])

    def test_templateAppendedBesideEmptyValue(self) -> None:
        """Beside a templated policy to append, an empty replacement is ignored, as in Consul."""
        flags = "-replace-templated-policy=", "-append-templated-policy=builtin/dns"
        self.assertEqual(self.templatesAfter(*flags), [2, 2])

    def test_bootstrapWithUnknownFormat(self) -> None:
        """An unknown format is refused before the request, whose token could not be shown."""
        self.patch(self.it, "ask", lambda *arguments, **headers: self.fail("a request was sent"))
        self.assertEqual(self.run_("acl", "bootstrap", "-format=JSON").err, "Unknown format: JSON\n")

    def test_lists(self) -> None:
        """Each kind of object is listed by its title, with its other lines indented."""
        self.it.granting.methods = Believing()
        self.shown("acl", "policy", "create", "-name=shop", "-description=d", "-valid-datacenter=dc1")
        self.shown("acl", "role", "create", "-name=shops", "-policy-name=shop", "-node-identity=n:dc1")
        self.shown("acl", "auth-method", "create", "-name=ci", "-type=word", "-display-name=CI")
        self.shown("acl", "binding-rule", "create", "-method=ci", "-bind-name=web")
        id = "   ID:           ID"
        for kind, lines in {
            "policy": ["shop:", id, "   Description:  d", "   Datacenters:  dc1"],
            "role": [
                *("shops:", id, "   Description:  ", "   Policies:", "      ID - shop"),
                *("   Node Identities:", "      n (Datacenter: dc1)"),
            ],
            "auth-method": ["ci:", "   Type:         word", "   DisplayName:  CI", "   Description:  "],
            "binding-rule": [
                *("ID:", "   AuthMethod:   ci", "   Description:  ", "   BindType:     service"),
                *("   BindName:     web", "   Selector:     "),
            ],
        }.items():
            found = re.sub(
                r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID", self.run_("acl", kind, "list").out.decode()
            )
            self.assertTrue(found.endswith("\n".join([*lines, "", ""])), (kind, found))

    def test_unnamed(self) -> None:
        """An C{acl} command for one object names the missing flag if it gets no ID or name."""
        for words, text in {
            "policy read": "Must specify either the -id or -name parameters",
            "policy delete": "Must specify either the -id or -name parameters",
            "role read": "Must specify either the -id or -name parameters",
            "role delete": "Must specify the -id or -name parameters",
            "role update": "Must specify either the -id or -name parameters",
            "binding-rule read": "Must specify the -id parameter.",
            "binding-rule delete": "Must specify the -id parameter",
            "auth-method read": "Must specify the -name parameter",
            "token read": "Must specify the -accessor-id parameter",
            "token clone": "Cannot update a token without specifying the -accessor-id parameter",
        }.items():
            self.assertEqual(self.run_("acl", *words.split()).err, f"{text}\n")

    def test_roleByName(self) -> None:
        """C{acl role update} finds a role by its name, which keeps its ID."""
        role = self.shown("acl", "role", "create", "-name=shops", "-service-identity=web")
        changed = self.shown("acl", "role", "update", "-name=shops", "-description=new")
        self.assertEqual((changed["ID"], changed["Name"], changed["Description"]), (role["ID"], "shops", "new"))

    def test_logout(self) -> None:
        """C{logout} with a token that was not created by a login reports an error."""
        self.assertIn("wasn't created via login", self.run_("logout").err)

    def test_helpEverywhere(self) -> None:
        """Each command has a help."""
        for name in COMMANDS:
            if name[0] in ("acl", "login", "logout"):
                outcome = self.run_(*name, "-h")
                self.assertEqual(outcome.status, 0)
                self.assertIn(f"Usage: txconsul {' '.join(name)} ".encode(), outcome.out)

    def test_templatesKept(self) -> None:
        """An update without a flag for templated policies keeps them."""
        self.assertEqual(self.templatesAfter("-description=new"), [1, 1])

    def test_templatesAppendedAndReplaced(self) -> None:
        """Templated policies cannot be appended and replaced at once, even by an empty file."""
        for kind, field in (("role", "ID"), ("token", "AccessorID")):
            made = self.shown("acl", kind, "create", "-name=a", "-templated-policy=builtin/nomad-server")
            update = "acl", kind, "update", f"-id={made[field]}", "-append-templated-policy=builtin/dns"
            for flag in ("-replace-templated-policy=builtin/dns", f"-replace-templated-policy-file={os.devnull}"):
                self.assertIn("Cannot combine", self.run_(*update, flag).err)
