"""Arguments of commands that are not ASCII."""

import os
import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul import __main__ as program

#: How Python reads the byte of "ü" in Latin-1.
LATIN1 = "ü".encode("latin-1").decode("utf-8", "surrogateescape")


class BytesTests(SynchronousTestCase):
    def test_keyAndValue(self):
        """A key and its value are sent as the bytes that were typed."""
        agent = FakeAgent({"PUT /v1/kv/%FC": answer("true")})
        self.assertEqual(invoke("kv", "put", LATIN1, f"{LATIN1}ü", agent=agent).status, 0)
        self.assertEqual(agent.bodies, [b"\xfc\xc3\xbc"])

    def test_refusedInJSON(self):
        """An argument that is not UTF-8 is refused if it goes into JSON, and nothing is written."""
        for words in (
            ("acl", "policy", "create", "-name=a", f"-description={LATIN1}"),
            ("services", "register", "-name=a", f"-meta=b={LATIN1}"),
            ("intention", "create", "a", LATIN1),
            ("lock", f"-name={LATIN1}", "a", "true"),
            ("lock", LATIN1, "true"),
            ("connect", "uvicorn", "-service=a", f"-tag={LATIN1}", "--", "main:app"),
            ("exec", "echo", LATIN1),
            ("exec", f"-prefix={LATIN1}", "true"),
        ):
            agent = FakeAgent({"GET /v1/agent/self": answer("{}")})
            result = invoke(*words, agent=agent)
            self.assertIn("An argument is not valid UTF-8 (byte 0xfc)", result.err, words)
            self.assertEqual((result.status, [one for one in agent.requests if one.method != "GET"]), (1, []))


class LocaleTests(SynchronousTestCase):
    if sys.platform != "linux":
        skip = "only here does the encoding of arguments depend on the locale"

    def test_otherLocale(self):
        """In a locale that is not UTF-8, a command still reads its arguments as UTF-8: it shows "ü" unescaped."""
        environment = {**os.environ, "LC_ALL": "C", "PYTHONCOERCECLOCALE": "0"}
        environment["PYTHONPATH"] = os.path.dirname(os.path.dirname(program.__file__))
        words = [sys.executable, "-m", "txconsul", "kv", "get", "-detailed=ü".encode()]
        self.assertIn('"ü"'.encode(), subprocess.run(words, env=environment, capture_output=True).stderr)
