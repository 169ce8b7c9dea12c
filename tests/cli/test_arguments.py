"""Surplus words never make a command ignore a flag."""

import json
import shlex

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.arguments import ADDRESSES, PROGRAM_OPTIONS
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function

FUNCTIONS = {" ".join(name): command_function(row) for name, row in COMMANDS.items() if row.target}
#: The commands without a highest number of arguments. Their words are files, names, addresses or a program.
UNLIMITED = {
    *("connect envoy", "connect uvicorn", "demo kill", "demo logs", "demo start", "exec", "intention create", "join"),
    *("lock", "operator feature get", "operator feature set", "services deregister", "services register", "validate"),
    *("config write", "watch"),
}
#: The commands that only warn of a surplus word, by the start of their names. Scripts may rely on that.
TOLERANT = (
    *("acl auth-method", "acl binding-rule", "acl policy", "acl role", "acl templated-policy", "acl token"),
    *("config delete", "config list", "config read", "connect expose", "info", "intention list"),
    *("connect ca get-config", "connect ca set-config"),
    *("keygen", "keyring", "maint", "members", "monitor", "operator autopilot", "operator raft list-peers"),
    *("operator raft remove-peer", "operator raft transfer-leader", "peering", "reload", "services export"),
    *("services imported-services", "tls", "troubleshoot", "version"),
)
FALSE = ("0", "f", "F", "false", "False", "FALSE", "no", "off")
UUID = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"


def guarded():
    """Yield each command that can have surplus words, its flags, and as many words as it expects."""
    for name, function in FUNCTIONS.items():
        if name not in UNLIMITED:
            yield name, function.flags, ["a"] * function.arguments.most
        elif function.arguments in (ADDRESSES, PROGRAM_OPTIONS):
            yield name, function.flags, []


def run(line):
    """Run a command line against an agent that accepts nothing. Return the outcome and the targets of the requests."""
    agent = FakeAgent()
    return invoke(*shlex.split(line), agent=agent), [request.target for request in agent.requests]


class AllCommandsTests(SynchronousTestCase):
    def assertRefused(self, line, text):
        outcome, requests = run(line)
        self.assertEqual((outcome.status, requests), (2 if line.startswith("intention check") else 1, []), line)
        self.assertIn(text, outcome.err, line)

    def test_unlimited(self):
        """Only the listed commands take any number of arguments."""
        self.assertEqual({name for name, one in FUNCTIONS.items() if one.arguments.most > 2}, UNLIMITED)

    def test_tolerant(self):
        """Only the listed commands tolerate a surplus word. A new one declares the number of its arguments."""
        tolerant = {name for name, one in FUNCTIONS.items() if one.arguments.tolerates(["extra"])}
        self.assertEqual(tolerant, {name for name in FUNCTIONS if name.startswith(TOLERANT)} - {"acl token replace"})

    def test_refusedWord(self):
        """A command that is not listed as tolerant or unlimited refuses a surplus word before it sends any request."""
        for name, _, words in guarded():
            if name not in UNLIMITED and not name.startswith(TOLERANT):
                self.assertRefused(" ".join([name, *words, "extra"]), "")

    @slow
    def test_flagBehindWord(self):
        """
        Each command refuses a flag that follows a surplus word, and suggests a command line with the flag in front.
        """
        for name, flags, words in guarded():
            for flag in flags:
                self.assertRefused(" ".join([name, *words, "extra", f"--{flag.name}=1"]), f"{name} --{flag.name}=")

    @slow
    def test_false(self):
        """
        A boolean flag followed by a separate word such as C{false} or C{no} is refused, and the error suggests
        C{-flag=false}.
        """
        for name, flags, words in guarded():
            switches = [flag.name for flag in flags if flag.kind.boolean]
            for flag, false in [
                *((one, "false") for one in switches),
                *((*switches[:1], one) for one in FALSE if switches),
            ]:
                self.assertRefused(" ".join([name, f"-{flag}", false, *words]), f"txconsul {name} -{flag}=false")


class MessageTests(SynchronousTestCase):
    def test_correctedLines(self):
        """The message ends with the line that was probably meant, quoted for a shell."""
        for typed, meant in {
            "acl role create -description ops team -name=a": "acl role create -description 'ops team' -name=a",
            "maint -enable -reason=\"it's\" '$new' -service a": "maint -enable -reason='it'\"'\"'s $new' -service a",
            "acl token create -local true -expires-ttl=1h": "acl token create -local=true -expires-ttl=1h",
            "acl token create -role-name a b -local no": "acl token create -role-name a -role-name b -local=false",
            f"acl token read -id {UUID} now -meta": f"acl token read -id {UUID} -meta",
            "members -http-addr=other all -wan": "members -http-addr=other -wan",
            "members -- -wan": "members -wan",
            "maint -enable web -reason=disk": "maint -enable -service=web -reason=disk",
            "join 10.0.0.1 -wan 10.0.0.2": "join -wan 10.0.0.1 10.0.0.2",
            "join -wan false 10.0.0.1": "join -wan=false 10.0.0.1",
            "kv put offset -5 -flags 3": "kv put -flags 3 offset -5",
            "kv delete my folder/ -recurse": "kv delete -recurse 'my folder/'",
            "services register web.hcl -http-addr other": "services register -http-addr other web.hcl",
            "agent -server true -ui": "agent -server=true -ui",
            "connect envoy -register 1 -gateway=api -- -l info": "connect envoy -register=true -gateway=api -- -l info",
        }.items():
            outcome, requests = run(typed)
            self.assertEqual((outcome.status, requests), (1, []), typed)
            self.assertEqual(outcome.err.splitlines()[-1], f"    txconsul {meant}")

    def test_secrets(self):
        """The error about a mistyped command line does not repeat a token, key or other secret from that line."""
        for line in (
            "members all -token s3cret",
            "members -token=s3cret all -wan",
            "acl auth-method create -config {Secret: s3cret}",
            "leave now -token=s3cret",
            "agent -dev now -encrypt s3cret",
            "keyring -install s3cret now -relay-factor=1",
            "acl set-agent-token agent s3cret -token=other",
            "acl set-agent-token agent s3cret more -token=other",
            f"acl token read -self {UUID}",
        ):
            error = run(line)[0].err
            self.assertNotIn("s3cret", error)
            self.assertNotIn(UUID, error)

    def test_unquotedValue(self):
        """The warning about the rest of an unquoted value shows how to quote it."""
        outcome, requests = run("maint -enable -reason kernel update")
        self.assertEqual(requests, ["/v1/agent/maintenance?enable=true&reason=kernel"])
        self.assertIn(
            "ignored: update\nDid you mean:\n    txconsul maint -enable -reason 'kernel update'\n", outcome.err
        )

    def test_negativeLifetime(self):
        """A negative lifetime of tokens is refused."""
        for line in ("token create -policy-name=a -expires-ttl", "auth-method create -type=jwt -name=a -max-token-ttl"):
            self.assertIn("must not be negative", run(f"acl {line}=-1h")[0].err)

    def test_valueLikeFlag(self):
        """
        C{kv put} stores a value that starts with a dash. The command warns only if the value looks like one of its
        flags and does not follow C{--}.
        """
        for line, warns in {"a -5": False, "a -token=x": True, "-- a -token=x": False}.items():
            agent = FakeAgent({"PUT /v1/kv/a": answer("true")})
            outcome = invoke("kv", "put", *line.split(), agent=agent)
            self.assertEqual((outcome.status, agent.bodies), (0, [line.split()[-1].encode()]))
            self.assertEqual(bool(outcome.err), warns, line)

    def test_falseAsValue(self):
        """The word false is not refused if it is an argument, or stands behind a flag's value."""
        for line in ("kv delete -recurse false", "members -status -wan false", "members -wan=true false"):
            self.assertEqual(len(run(line)[1]), 1, line)

    def test_program(self):
        """The arguments of a program get no warning, also if they look like flags."""
        for line in ("lock jobs/a ls -token -n 3", "exec -verbose false", "watch -type=nodes grep -type x"):
            outcome, requests = run(line)
            self.assertEqual((len(requests), len(outcome.err.splitlines())), (1, 1), outcome.err)

    def test_valueBeforeProgram(self):
        """A boolean's value that becomes an argument gets a warning."""
        self.assertIn('Warning: "false" counts as an argument', run("lock -shell false jobs/a ls")[0].err)


class MaintenanceTests(SynchronousTestCase):
    """A word directly behind C{maint -enable} or C{-disable}."""

    def maint(self, line, status=200):
        """Return the outcome, and whether maintenance mode was switched."""
        services = json.dumps({"web-1": {"Service": "web"}, "web-2": {"Service": "web"}})
        agent = FakeAgent({"GET /v1/agent/services": answer(services, status)})
        outcome = invoke("maint", *line.split(), agent=agent)
        return outcome, any(request.method == "PUT" for request in agent.requests)

    def test_service(self):
        """
        C{maint} refuses a service's name or ID right after C{-enable} or C{-disable}, and suggests C{-service=ID}.
        """
        for line, meant in {
            "-enable web-2": "-enable -service=web-2\n",
            "-disable Web": "-disable -service=web-1\nThe other instances are: web-2\n",
            "-service=db -enable=true web-2": "-enable=true -service=web-2\n",
        }.items():
            outcome, is_switched = self.maint(line)
            self.assertEqual((outcome.status, is_switched), (1, False))
            self.assertTrue(outcome.err.endswith(f"txconsul maint {meant}"), outcome.err)

    def test_harmless(self):
        """
        C{maint -enable} only warns of a surplus word, and still sends its request, if the word is no service, follows
        the reason, or names the service that C{-service} has selected.
        """
        for line in ("-enable now", "-enable -reason upgrade web", "-service=web-1 -enable web"):
            outcome, is_switched = self.maint(line)
            self.assertTrue(is_switched and outcome.err.startswith("Warning: extra words"), line)

    def test_withoutFlag(self):
        """A service's name without any flag switches nothing."""
        outcome, is_switched = self.maint("web")
        self.assertTrue(not is_switched and outcome.err.startswith("Warning: extra words"))

    def test_failedLookup(self):
        """
        If C{maint -enable web} cannot read the agent's services, it warns of the surplus word and sends its request.
        """
        outcome, is_switched = self.maint("-enable web", 500)
        self.assertTrue(is_switched and outcome.err.startswith("Warning: extra words"))
