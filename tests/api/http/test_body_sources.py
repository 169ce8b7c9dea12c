"""A long response names what it keeps in memory, so that HTTP/2 can count it."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.responses import Compressor, json_value
from txconsul.basics.sized_cache import Budget

SETTINGS = SimpleNamespace(common_head=b"", always_pretty=False)


class SourceTests(SynchronousTestCase):
    def test_sizes(self):
        """
        The estimated size of a compressed response's value is within a factor of two of its JSON, for short and long
        lists and for maps.
        """
        row = {"Name": "x" * 200}
        for value in (["x" * 400_000] * 5, [row] * 5000, {str(number): row for number in range(5000)}):
            response = json_value(SETTINGS, value, False)
            source = Compressor(Budget(1 << 20)).compress(response).source()
            self.assertIs(source.value, value)
            self.assertTrue(0.5 < source.value_bytes / sum(map(len, response.body)) < 2, source.value_bytes)

    def test_sharedItem(self):
        """The source of a response whose list has a single item is that item, not the list."""
        item = {"Value": b"x" * 100_000}
        self.assertIs(json_value(SETTINGS, [item], False).source().value, item)
