"""The lines of keys."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.hcl.key_line_numbers import _JSON, KEYS_MAX, KeyLines

HCL = """
node_name = "a"
ports {
  http = 1
}
service {
  name = "http"
  check { interval = 5 }
}
service {
  name = "b"
  checks = [
    { ttl = "1s" },
    { ttl = 2 },
  ]
}
key "a" {
  policy = "read"
}
"""
JSON = """{
  "note": "ports { \\" http",
  "ports": {"dns": [1, {"http": 2}],
    "http": 1},
  "services": [{"name": "a"},
    {"name": "b",
     "check": {"ttl": 5}}]
}"""


class LineTests(SynchronousTestCase):
    """Finding keys."""

    def test_hcl(self) -> None:
        """
        C{KeyLines} finds the line of a key path in HCL, with an index for repeated blocks, and returns 0 for a missing
        key.
        """
        for key, line in {
            "node_name": 2,
            "Ports.HTTP": 4,
            "service.check.interval": 8,
            "service[1].name": 11,
            "service[1].checks[1].ttl": 14,
            "key.a.policy": 18,
            "ports.dns": 0,
            "": 0,
        }.items():
            self.assertEqual(KeyLines(HCL).line(key), line, key)

    def test_json(self) -> None:
        """
        C{KeyLines} finds the line of a key path in JSON, and returns 0 for a key that does not exist at that level.
        """
        for key, line in {
            "note": 2,
            "ports.http": 4,
            "services[1].name": 6,
            "services[1].check.ttl": 7,
            "services[0].check": 0,
            "http": 0,
        }.items():
            self.assertEqual(KeyLines(JSON).line(key), line, key)

    def test_unclosedString(self) -> None:
        """An unclosed JSON string with escaped quotes is matched as a single token."""
        text = '"' + '\\"' * 5
        self.assertEqual(_JSON.findall(text), [text])

    def test_many(self) -> None:
        """After C{KEYS_MAX} lookups, C{KeyLines} returns 0 even for a key that exists."""
        places = KeyLines(HCL)
        self.assertEqual([places.line("node_name") for _ in range(KEYS_MAX + 1)], [2] * KEYS_MAX + [0])

    @given(st.text(alphabet='{}[]",:= \na1\\', max_size=30), st.text(alphabet="a.[0]", max_size=6))
    def test_anything(self, text: str, key: str) -> None:
        """Any text and any key give a line of the text, or 0."""
        self.assertLessEqual(KeyLines(text).line(key), text.count("\n") + 1)
