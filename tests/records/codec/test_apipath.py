"""Paths that contain names."""

import doctest
from urllib.parse import unquote_to_bytes

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.request_target import parse_target
from txconsul.records.codec import apipath
from txconsul.records.codec.apipath import api_path, key_path


class PathTests(SynchronousTestCase):
    """L{api_path} and L{key_path}."""

    def test_documentation(self) -> None:
        """The examples in the docstrings are right."""
        self.assertEqual(doctest.testmod(apipath).failed, 0)

    @given(st.binary(max_size=12) | st.text(alphabet="a/.%+ ", max_size=8).map(str.encode))
    def test_anyName(self, raw: bytes) -> None:
        """A server decodes a name with any bytes, without a redirect."""
        name = raw.decode("utf-8", "surrogateescape")
        for path in (api_path("/v1/kv", name), key_path(name)):
            self.assertEqual(parse_target(path.encode("ascii"), keep_unprintable=True).path, b"/v1/kv/" + raw)
        self.assertEqual(unquote_to_bytes(api_path("/v1/kv", name)).count(b"/"), 3 + raw.count(b"/"))
