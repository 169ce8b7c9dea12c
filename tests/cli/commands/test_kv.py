"""The kv commands."""

import json
import os
from base64 import b64encode
from io import BytesIO
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.api_client import APIResponse
from txconsul.cli.commands.kv import import_export
from txconsul.net.http_client.errors import TransportFailed


def entry(key: str, value: bytes = b"", **more: object) -> dict[str, object]:
    """A key in the format of the API."""
    plain: dict[str, object] = {"LockIndex": 0, "Key": key, "Flags": 0, "CreateIndex": 7, "ModifyIndex": 12}
    return {**plain, "Value": b64encode(value).decode() if value else None, **more}


def listed(*entries: dict[str, object]) -> str:
    """An agent's answer."""
    return json.dumps(entries)


class GetTests(SynchronousTestCase):
    """txconsul kv get."""

    def test_value(self) -> None:
        """A value is shown with a newline. A slash before the key is removed."""
        agent = FakeAgent({"GET /v1/kv/app/one": answer(listed(entry("app/one", b"\x00\xff")))})
        outcome = invoke("kv", "get", "/app/one", agent=agent)
        self.assertEqual((outcome.status, outcome.out, outcome.err), (0, b"\x00\xff\n", ""))

    def test_kept(self) -> None:
        """-kept says on standard error if the keys are old, or are not kept."""
        for headers, warning in (
            ({"X_Consul_Kept": "true"}, ""),
            ({"X_Consul_Kept": "true", "Age": "125"}, "Warning: no server responds. The kept keys are 2m5s old.\n"),
            ({}, "Warning: the agent does not keep these keys, so this read will fail in an outage.\n"),
        ):
            for query, flags in ("", []), ("&recurse=", ["-recurse"]), ("", ["-format=json"]):
                agent = FakeAgent({f"GET /v1/kv/a?kept={query}": answer(listed(entry("a")), **headers)})
                outcome = invoke("kv", "get", "-kept", *flags, "a", agent=agent)
                self.assertEqual((outcome.status, outcome.err), (0, warning))

    def test_keptNames(self) -> None:
        """-kept is refused with -keys."""
        self.assertEqual(invoke("kv", "get", "-kept", "-keys").err, "Error! Cannot specify -kept with -keys\n")

    def test_base64(self) -> None:
        """-base64 shows the value in base64."""
        agent = FakeAgent({"GET /v1/kv/a": answer(listed(entry("a", b"hello world")))})
        self.assertEqual(invoke("kv", "get", "-base64", "a", agent=agent).out, b"aGVsbG8gd29ybGQ=\n")

    def test_detailed(self) -> None:
        """-detailed shows all fields in two columns."""
        agent = FakeAgent({"GET /v1/kv/a": answer(listed(entry("a", b"x\ny", Flags=42, Session="s-1", LockIndex=1)))})
        self.assertEqual(
            invoke("kv", "get", "-detailed", "a", agent=agent).out.decode().splitlines(),
            [
                "CreateIndex      7",
                "Flags            42",
                "Key              a",
                "LockIndex        1",
                "ModifyIndex      12",
                "Session          s-1",
                "Value            x",
                "y",
            ],
        )

    def test_missing(self) -> None:
        """A key that does not exist is an error."""
        agent = FakeAgent({"GET /v1/kv/none": answer(status=404)})
        outcome = invoke("kv", "get", "none", agent=agent)
        self.assertEqual((outcome.status, outcome.err), (1, "Error! No key exists at: none\n"))

    def test_wrongAddress(self) -> None:
        """A 404 that is not from an agent's API is an error, not an empty export."""
        agent = FakeAgent({"GET /v1/kv/a?recurse=": lambda request: APIResponse(404, {}, BytesIO(b"no such page"))})
        for words in (("get", "-recurse"), ("export",)):
            outcome = invoke("kv", *words, "a", agent=agent)
            self.assertEqual(outcome.status, 1)
            self.assertIn("404 (no such page)", outcome.err)

    def test_recurse(self) -> None:
        """-recurse shows lines of KEY:VALUE. It is no error if there are none."""
        agent = FakeAgent(
            {
                "GET /v1/kv/app/?recurse=": answer(listed(entry("app/a", b"1"), entry("app/b"))),
                "GET /v1/kv/none/?recurse=": answer(status=404),
            }
        )
        self.assertEqual(invoke("kv", "get", "-recurse", "app/", agent=agent).out, b"app/a:1\napp/b:\n")
        self.assertEqual(invoke("kv", "get", "-recurse", "none/", agent=agent).status, 0)

    def test_recurseDetailed(self) -> None:
        """An empty line separates detailed entries. With -keys they have no value."""
        agent = FakeAgent({"GET /v1/kv/?recurse=": answer(listed(entry("a", b"1"), entry("b", b"2")))})
        shown = invoke("kv", "get", "-recurse", "-detailed", agent=agent).out.decode()
        self.assertIn("Value            1\n\nCreateIndex      7\n", shown)
        agent = FakeAgent({"GET /v1/kv/?recurse=": answer(listed(entry("a", b"1"), entry("b", b"2")))})
        shown = invoke("kv", "get", "-recurse", "-keys", "-detailed", agent=agent).out.decode()
        self.assertNotIn("Value", shown)
        self.assertIn("Session          -\n\n\nCreateIndex", shown)

    def test_keys(self) -> None:
        """-keys lists names down to the separator, which may be empty or another."""
        agent = FakeAgent(
            {
                "GET /v1/kv/?keys=&separator=%2F": answer('["app/"]'),
                "GET /v1/kv/?keys=": answer('["app/a", "app/b"]'),
                "GET /v1/kv/app/?keys=&separator=o&stale=": answer("null"),
            }
        )
        self.assertEqual(invoke("kv", "get", "-keys", "", agent=agent).out, b"app/\n")
        self.assertEqual(invoke("kv", "get", "-keys", "-separator=", agent=agent).out, b"app/a\napp/b\n")
        outcome = invoke("kv", "get", "-keys", "-stale", "-separator", "o", "app/", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (0, b""))

    def test_arguments(self) -> None:
        """No key, and two keys, are errors."""
        self.assertEqual(invoke("kv", "get").err, "Error! Missing KEY argument\n")
        self.assertEqual(invoke("kv", "get", "a", "b").err, "Too many arguments (expected 1, got 2)\n")

    def test_unreachable(self) -> None:
        """If the agent does not answer, the error has its address and the cause."""
        agent = FakeAgent({"GET /v1/kv/a": TransportFailed("dial tcp 127.0.0.1:1: connect: connection refused")})
        outcome = invoke("kv", "get", "-http-addr=127.0.0.1:1", "a", agent=agent)
        self.assertEqual(outcome.status, 1)
        self.assertEqual(
            outcome.err,
            'Error querying Consul agent: Get "http://127.0.0.1:1/v1/kv/a": '
            "dial tcp 127.0.0.1:1: connect: connection refused\n",
        )

    def test_refused(self) -> None:
        """An agent's error is shown with its status."""
        agent = FakeAgent({"GET /v1/kv/a?dc=dc7": answer("No path to datacenter\n", 500)})
        outcome = invoke("kv", "get", "-datacenter=dc7", "a", agent=agent)
        self.assertEqual(
            outcome.err, "Error querying Consul agent: Unexpected response code: 500 (No path to datacenter)\n"
        )

    def test_strangeAnswers(self) -> None:
        """An answer that is no list of keys is an error, not a traceback."""
        for body in ("", "{", "7", '"x"', "[1]", "[{}]", '[{"Key": "a", "Value": 7}]', '[{"Key": "a", "Value": "é"}]'):
            agent = FakeAgent({"GET /v1/kv/a": answer(body)})
            outcome = invoke("kv", "get", "a", agent=agent)
            self.assertEqual(outcome.status, 1, body)
            self.assertTrue(outcome.err.startswith("Error querying Consul agent: "), outcome.err)

    def test_flagErrors(self) -> None:
        """The error for an unknown flag has the list of flags, in the format of Go's package flag."""
        outcome = invoke("kv", "get", "-nonsense", "a")
        self.assertEqual(outcome.status, 1)
        self.assertTrue(outcome.err.startswith("flag provided but not defined: -nonsense\nUsage:\n  -base64\n    \t"))
        self.assertIn('(default "/")', outcome.err)


#: Whatever JSON can hold, with the names that an agent uses.
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=True) | st.text(max_size=4),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["Key", "Value", "Flags", "Session", "CreateIndex", "key", "flags", "value", "x"]),
            inner,
            max_size=4,
        )
    ),
    max_leaves=8,
)


class StrangerTests(SynchronousTestCase):
    """Unexpected answers and data."""

    @given(
        ANYTHING | st.lists(st.fixed_dictionaries({"Key": ANYTHING, "Value": ANYTHING, "Flags": ANYTHING}), max_size=2)
    )
    def test_anyAnswer(self, value: object) -> None:
        """Any answer of the agent is shown, or leads to an error."""
        body = json.dumps(value)
        for words, target in (
            (["kv", "get", "-recurse", "-detailed"], "/v1/kv/?recurse="),
            (["kv", "get", "-keys", "-separator="], "/v1/kv/?keys="),
            (["kv", "export"], "/v1/kv/?recurse="),
            (["info"], "/v1/agent/self"),
        ):
            answers = {f"GET {target}": answer(body), "GET /v1/txconsul/kv?limit=1000&prefix=": answer("{}")}
            outcome = invoke(*words, agent=FakeAgent(answers))
            self.assertEqual(bool(outcome.status), bool(outcome.err), (body, outcome))

    @given(
        ANYTHING | st.lists(st.fixed_dictionaries({"key": ANYTHING, "value": ANYTHING, "flags": ANYTHING}), max_size=2)
    )
    def test_anyImport(self, value: object) -> None:
        """Any data leads to an import, or to an error."""
        outcome = invoke("kv", "import", "-", stdin=json.dumps(value).encode())
        self.assertEqual(bool(outcome.status), bool(outcome.err), (value, outcome))


class DetailsTests(SynchronousTestCase):
    """txconsul kv get -detailed."""

    def test_manyTabs(self) -> None:
        """-detailed shows a value with more columns than Python has stack frames."""
        value = b64encode(b"@\t" * 5000).decode()
        agent = FakeAgent({"GET /v1/kv/a": answer(f'[{{"Key": "a", "Value": "{value}"}}]')})
        self.assertEqual(invoke("kv", "get", "-detailed", "a", agent=agent).out.count(b"@"), 5000)


class PutTests(SynchronousTestCase):
    """txconsul kv put."""

    def test_indexWithoutCAS(self) -> None:
        """C{-modify-index} without C{-cas} is refused, also with 0, which would mean that the key must not exist."""
        for index in (0, 7):
            outcome = invoke("kv", "put", f"-modify-index={index}", "a", "b")
            self.assertEqual((outcome.status, outcome.err), (1, "Cannot specify -modify-index without -cas!\n"))

    def put(self, *words: str, target: str = "/v1/kv/a", body: str = "true", stdin: bytes = b"") -> tuple[object, ...]:
        """Status, both outputs and the body that was sent."""
        agent = FakeAgent({f"PUT {target}": answer(body)})
        outcome = invoke("kv", "put", *words, agent=agent, stdin=stdin)
        return outcome.status, outcome.out.decode("utf-8", "replace") + outcome.err, *agent.bodies

    def test_value(self) -> None:
        """The value is sent without changes. Without an argument it is empty."""
        self.assertEqual(self.put("a", "1"), (0, "Success! Data written to: a\n", b"1"))
        self.assertEqual(self.put("a"), (0, "Success! Data written to: a\n", b""))
        self.assertEqual(self.put("a", ""), (0, "Success! Data written to: a\n", b""))
        self.assertEqual(self.put("--", "a", "-x")[2], b"-x")

    def test_bytesThatAreNoText(self) -> None:
        """Keys and values may have any bytes."""
        raw = os.fsdecode(b"\xff\xfe")
        self.assertEqual(self.put(raw, raw, target="/v1/kv/%FF%FE")[2], b"\xff\xfe")

    def test_sources(self) -> None:
        """
        C{kv put} reads the value from standard input for C{-}, and from a file for C{@name}. A missing file or a
        directory is an error.
        """
        self.assertEqual(self.put("a", "-", stdin=b"two\nlines")[2], b"two\nlines")
        name = self.mktemp()
        with open(name, "wb") as file:
            file.write(b"from a file\x00")
        self.assertEqual(self.put("a", f"@{name}")[2], b"from a file\x00")
        self.assertEqual(
            self.put("a", "@absent.txt"),
            (1, "Error! Failed to read file: open absent.txt: no such file or directory\n"),
        )
        self.assertEqual(self.put("a", "@."), (1, "Error! Failed to read file: read .: is a directory\n"))

    def test_base64(self) -> None:
        """-base64 decodes the value. Invalid base64 is refused before a request."""
        self.assertEqual(self.put("-base64", "a", "aGVs\nbG8=")[2], b"hello")
        self.assertEqual(
            self.put("-base64", "a", "aGVs*G8="),
            (1, "Error! Cannot base 64 decode data: illegal base64 data at input byte 4\n"),
        )

    def test_flags(self) -> None:
        """-flags is sent, with up to 64 bits."""
        self.assertEqual(self.put("-flags=42", "a", "1", target="/v1/kv/a?flags=42")[0], 0)
        big = str(2**64 - 1)
        self.assertEqual(self.put(f"-flags={big}", "a", "1", target=f"/v1/kv/a?flags={big}")[0], 0)

    def test_ttl(self) -> None:
        """C{kv put -ttl} sends the TTL to the route for expiring keys, also with C{-cas}. A negative TTL is refused."""
        self.assertEqual(self.put("-ttl=90s", "a//b", "1", target="/v1/txconsul/kv/a%2F%2Fb?ttl=1m30s")[0], 0)
        self.assertEqual(
            self.put("-ttl=30s", "-cas", "a", "1", target="/v1/txconsul/kv/a?cas=0&ttl=30s", body="false")[0], 1
        )
        self.assertIn("-ttl must not be negative", str(self.put("-ttl=-1s", "a", "1")[1]))

    def test_checkAndSet(self) -> None:
        """-cas sends the index. The error says why nothing was written."""
        self.assertEqual(self.put("-cas", "a", "1", target="/v1/kv/a?cas=0")[0], 0)
        self.assertEqual(
            self.put("-cas", "a", "1", target="/v1/kv/a?cas=0", body="false")[1],
            "Error! Did not write to a: CAS performed with index=0 and key already exists.\n",
        )
        self.assertEqual(
            self.put("-cas", "-modify-index=7", "a", "1", target="/v1/kv/a?cas=7", body="false\n")[:2],
            (1, "Error! Did not write to a: CAS failed\n"),
        )

    def test_locks(self) -> None:
        """-acquire and -release need a session, and report success or failure."""
        self.assertEqual(
            self.put("-acquire", "a", "1"), (1, "Error! Missing -session (required with -acquire and -release)\n")
        )
        taken = self.put("-acquire", "-session=s", "a", "1", target="/v1/kv/a?acquire=s")
        self.assertEqual(taken[:2], (0, "Success! Lock acquired on: a\n"))
        held = self.put("-acquire", "-session=s", "a", "1", target="/v1/kv/a?acquire=s", body="false")
        self.assertEqual(held[:2], (1, "Error! Did not acquire lock\n"))
        given = self.put("-release", "-session=s", "a", "1", target="/v1/kv/a?release=s")
        self.assertEqual(given[:2], (0, "Success! Lock released on: a\n"))
        other = self.put("-release", "-session=s", "a", "1", target="/v1/kv/a?release=s", body="false")
        self.assertEqual(other[:2], (1, "Error! Did not release lock\n"))

    def test_arguments(self) -> None:
        """No key, too many arguments, and a slash before the key are errors without a request."""
        self.assertEqual(self.put(), (1, "Error! Missing KEY argument\n"))
        self.assertEqual(self.put("a", "b", "c"), (1, "Error! Too many arguments (expected 1 or 2, got 3)\n"))
        self.assertEqual(
            self.put("/a", "b"), (1, "Error! Failed writing data: Invalid key. Key must not begin with a '/': /a\n")
        )

    def test_escaping(self) -> None:
        """Keys are escaped as paths, sessions as parameters."""
        self.assertEqual(self.put("a b?c#d%e/é", "1", target="/v1/kv/a%20b%3Fc%23d%25e/%C3%A9")[0], 0)
        done = self.put("-acquire", "-session=a b&c", "a", "1", target="/v1/kv/a?acquire=a+b%26c")
        self.assertEqual(done[0], 0)


class DeleteTests(SynchronousTestCase):
    """txconsul kv delete."""

    def test_deletes(self) -> None:
        """
        C{kv delete} deletes a key, a prefix with C{-recurse}, or with C{-cas} a key whose index matches. Another index
        is an error.
        """
        agent = FakeAgent(
            {
                "DELETE /v1/kv/a": answer("true"),
                "DELETE /v1/kv/a/?recurse=": answer("true"),
                "DELETE /v1/kv/a?cas=3": answer("true"),
                "DELETE /v1/kv/a?cas=4": answer("false"),
            }
        )
        self.assertEqual(invoke("kv", "delete", "a", agent=agent).out, b"Success! Deleted key: a\n")
        done = invoke("kv", "delete", "-recurse", "/a/", agent=agent)
        self.assertEqual(done.out, b"Success! Deleted keys with prefix: a/\n")
        done = invoke("kv", "delete", "-cas", "-modify-index=3", "a", agent=agent)
        self.assertEqual(done.out, b"Success! Deleted key: a\n")
        done = invoke("kv", "delete", "-cas", "-modify-index=4", "a", agent=agent)
        self.assertEqual((done.status, done.err), (1, "Error! Did not delete key a: CAS failed\n"))

    def test_combinations(self) -> None:
        """Flags that exclude each other are refused without a request."""
        for words, text in (
            ([], "Error! Missing KEY argument\n"),
            (["a", "b"], "Too many arguments (expected 1, got 2)\n"),
            (["-cas", "a"], "Cannot delete a key that does not exist. Provide a -modify-index greater than than 0.\n"),
            (["-modify-index=3", "a"], "Cannot specify -modify-index without -cas!\n"),
            (["-cas", "-modify-index=3", "-recurse", "a"], "Cannot specify both -cas and -recurse!\n"),
        ):
            agent = FakeAgent()
            outcome = invoke("kv", "delete", *words, agent=agent)
            self.assertEqual((outcome.status, outcome.err, agent.requests), (1, text, []))


class ExportImportTests(SynchronousTestCase):
    """txconsul kv export and import."""

    def test_export(self) -> None:
        """An export is JSON like Go's, with tabs, and with values in base64."""
        agent = FakeAgent(
            {
                "GET /v1/kv/app/?recurse=": answer(
                    listed(entry("app/<é>", b"1"), entry("app/b", b"two words", Flags=7))
                ),
                "GET /v1/kv/none?recurse=": answer(status=404),
            }
        )
        self.assertEqual(
            invoke("kv", "export", "app/", agent=agent).out.decode(),
            '[\n\t{\n\t\t"key": "app/\\u003cé\\u003e",\n\t\t"flags": 0,\n\t\t"value": "MQ=="\n\t},\n'
            '\t{\n\t\t"key": "app/b",\n\t\t"flags": 7,\n\t\t"value": "dHdvIHdvcmRz"\n\t}\n]\n',
        )
        self.assertEqual(invoke("kv", "export", "none", agent=agent).out, b"[]\n")
        self.assertEqual(invoke("kv", "export", "a", "b").err, "Too many arguments (expected 1, got 2)\n")

    def test_import(self) -> None:
        """The entries are written in one transaction, in order, and listed."""
        agent = FakeAgent({"PUT /v1/txn": answer("{}")})
        text = '[{"key": "imp/x", "flags": 3, "value": "aGVsbG8="}, {"Key": "imp/y", "value": null, "more": [1]}]'
        for words, stdin in (([text], b""), (["-"], text.encode())):
            outcome = invoke("kv", "import", *words, agent=agent, stdin=stdin)
            self.assertEqual((outcome.status, outcome.out), (0, b"Imported: imp/x\nImported: imp/y\n"))
        x, y = (
            {"KV": {"Verb": "set", "Key": "imp/x", "Value": "aGVsbG8=", "Flags": 3}},
            {"KV": {"Verb": "set", "Key": "imp/y", "Value": "", "Flags": 0}},
        )
        self.assertEqual([json.loads(body) for body in agent.bodies], [[x, y]] * 2)

    def test_transactions(self) -> None:
        """A transaction has at most 64 keys and fits the agent's limit. A key that does not fit is written alone."""
        names = [f"k{number}" for number in range(130)]
        entries = [{"key": name, "value": ""} for name in names]
        entries += [{"key": name, "value": b64encode(bytes(150_000)).decode()} for name in "abc"]
        entries += [{"key": "large", "value": b64encode(bytes(400_000)).decode()}]
        entries += [{"key": "d"}, {"key": "e"}, {"key": "tab\t"}, {"key": "f"}, {"key": "g", "namespace": "n"}]
        alone = ("c", "large", "tab%09", "f", "g?ns=n")
        agent = FakeAgent({f"PUT /v1/kv/{name}": answer("true") for name in alone})
        agent.answers["PUT /v1/txn"] = answer("{}")
        outcome = invoke("kv", "import", "-", agent=agent, stdin=json.dumps(entries).encode())
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        self.assertEqual(outcome.out.decode().split("\n"), [*(f"Imported: {one['key']}" for one in entries), ""])
        sent = [request.target.removeprefix("/v1/") for request in agent.requests]
        self.assertEqual(sent, ["txn"] * 3 + ["kv/c", "kv/large", "txn", "kv/tab%09", "kv/f", "kv/g?ns=n"])
        together = [json.loads(body) for target, body in zip(sent, agent.bodies, strict=True) if target == "txn"]
        self.assertEqual([len(one) for one in together], [64, 64, 4, 2])
        self.assertLess(max(map(len, agent.bodies)), 512 * 1024)

    def test_exportComesBack(self) -> None:
        """Keys with empty segments stay the same after an export and import."""
        names = ["a//b", "a/../b", "dir/", "é <&>", ".", "a/./c"]
        agent = FakeAgent({"GET /v1/kv/?recurse=": answer(listed(*(entry(name, b"v") for name in names)))})
        exported = invoke("kv", "export", agent=agent).out

        class Everything(dict[str, object]):
            def get(self, key: str, default: object = None) -> object:
                return answer("true")

        agent = FakeAgent(Everything())  # type: ignore[arg-type]
        outcome = invoke("kv", "import", "-", agent=agent, stdin=exported)
        self.assertEqual(outcome.out.decode().splitlines(), [f"Imported: {name}" for name in names])

    def test_unknownName(self) -> None:
        """At an agent that does not tell the bytes of names, an export fails at a key that is not UTF-8."""
        real, other = entry("a\ufffd"), entry("a\ufffd", CreateIndex=8)
        for entries, found, status in (
            ([real], [real], 0),
            ([other], [], 1),
            ([other], [real], 1),
            ([real, real], [real], 1),
        ):
            key = answer(listed(*found), 200 if found else 404)
            agent = FakeAgent({"GET /v1/kv/?recurse=": answer(listed(*entries)), "GET /v1/kv/a%EF%BF%BD": key})
            outcome = invoke("kv", "export", agent=agent)
            self.assertEqual((outcome.status, 'the key "a\ufffd"' in outcome.err), (status, bool(status)), outcome.err)

    def test_editedName(self) -> None:
        """Nothing is imported if an entry's C{key_base64} is malformed, or names another key than its C{key}."""
        for encoded in ("Yf8=", "***"):
            agent = FakeAgent({})
            text = json.dumps([{"key": "a"}, {"key": "b\ufffd", "key_base64": encoded}])
            outcome = invoke("kv", "import", text, agent=agent)
            self.assertEqual((outcome.status, agent.requests), (1, []))
            self.assertIn("key_base64", outcome.err)

    def test_prefix(self) -> None:
        """-prefix and key are joined with one slash; a key that ends with one keeps it."""
        agent = FakeAgent({"PUT /v1/kv/under/x": answer("true"), "PUT /v1/kv/under/d/": answer("true")})
        for prefix in ("under", "under/"):
            text = '[{"key": "x"}, {"key": "d/"}]'
            outcome = invoke("kv", "import", f"-prefix={prefix}", text, agent=agent)
            self.assertEqual(outcome.out, b"Imported: under/x\nImported: under/d/\n")

    def test_leadingSlash(self) -> None:
        """A prefix or key with a leading slash is refused before any request. Behind a prefix, a key may have one."""
        agent = FakeAgent({"PUT /v1/kv/team/a": answer("true")})
        late = json.dumps([*({"key": f"k{number}"} for number in range(100)), {"key": "/a"}])
        for words in (["-prefix=/team", '[{"key": "a"}]'], [late]):
            outcome = invoke("kv", "import", *words, agent=agent)
            self.assertEqual((outcome.status, agent.requests), (1, []))
            self.assertIn("begins with a slash", outcome.err)
        self.assertEqual(invoke("kv", "import", "-prefix=team", '[{"key": "/a"}]', agent=agent).status, 0)

    def test_expired(self) -> None:
        """An entry whose time has passed is named, and neither written nor deleted."""
        agent = FakeAgent({"PUT /v1/kv/b": answer("true")})
        outcome = invoke("kv", "import", '[{"key": "a", "expires_at": 1}, {"key": "b"}]', agent=agent)
        self.assertEqual((outcome.status, outcome.err), (0, "Skipped, since it has expired: a\n"))
        self.assertEqual([request.target for request in agent.requests], ["/v1/kv/b"])

    def test_expiryAtConsul(self) -> None:
        """An agent of Consul gets none of the keys if one of them expires."""
        self.patch(import_export, "time", SimpleNamespace(time_ns=lambda: 0))
        agent = FakeAgent({f"PUT /v1/txconsul/kv/a?cas={2**63 - 1}&ttl=1s": answer(status=404)})
        entries = [*({"key": f"k{number}"} for number in range(100)), {"key": "a", "expires_at": 1000}]
        outcome = invoke("kv", "import", json.dumps(entries), agent=agent)
        self.assertEqual((outcome.status, len(agent.requests)), (1, 1))
        self.assertIn("it expires, which Consul cannot do", outcome.err)

    def test_badData(self) -> None:
        """Invalid data is refused, with the place and the reason."""
        for data, text in (
            ("@absent.json", "Error! Failed to read file: open absent.json: no such file or directory\n"),
            ("", "Error! Empty DATA argument\n"),
            (
                '[{"key": "k", "value": "***"}]',
                "Error base 64 decoding value for key k: illegal base64 data at input byte 0\n",
            ),
        ):
            self.assertEqual(invoke("kv", "import", data).err, text)
        for data in (
            "not json",
            "[" * 100_000,
            "{}",
            "[1]",
            '[{"flags": -1}]',
            '[{"flags": 1.5}]',
            '[{"flags": true}]',
            '[{"key": 1}]',
        ):
            outcome = invoke("kv", "import", data)
            self.assertEqual(outcome.status, 1)
            self.assertTrue(outcome.err.startswith("Cannot unmarshal data: "), outcome.err)
        self.assertEqual(invoke("kv", "import").err, "Error! Missing DATA argument\n")
        self.assertEqual(invoke("kv", "import", "a", "b").err, "Error! Too many arguments (expected 1, got 2)\n")

    def test_nothing(self) -> None:
        """An empty list, or null, writes nothing and is no error."""
        for data in ("[]", "null"):
            outcome = invoke("kv", "import", data)
            self.assertEqual((outcome.status, outcome.out, outcome.err), (0, b"", ""))

    def test_firstFailureEnds(self) -> None:
        """The first key that cannot be written ends the import; those before it stay."""
        agent = FakeAgent({"PUT /v1/kv/a": answer("true"), "PUT /v1/kv/b": answer("no room", 500)})
        outcome = invoke("kv", "import", '[{"key": "a"}, {"key": "b"}, {"key": "c"}]', agent=agent)
        self.assertEqual((outcome.status, outcome.out), (1, b"Imported: a\n"))
        self.assertEqual(outcome.err, "Error! Failed writing data for key b: Unexpected response code: 500 (no room)\n")
