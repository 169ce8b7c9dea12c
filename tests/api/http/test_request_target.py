"""A request's target, taken apart."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.request_target import (
    BadPath,
    BadQuery,
    ReadDefaults,
    Redirected,
    RequestTarget,
    Unprintable,
    cache_control,
    parse_target,
    read_options,
)
from txconsul.errors import BadRequest, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.records.query import DEFAULT, QueryOptions

NOTHING = ReadDefaults()


class TargetTests(SynchronousTestCase):
    """Paths and queries."""

    def test_plain(self) -> None:
        """A target without a query is parsed into its path and no parameters."""
        self.assertEqual(parse_target(b"/v1/kv/a"), RequestTarget(b"/v1/kv/a", {}))

    def test_query(self) -> None:
        """
        A query is parsed into a list of unescaped values for each name, and empty parts are skipped. C{get} returns the
        first value, or an empty string.
        """
        target = parse_target(b"/p?a&b=1&b=2&c=%41+b&&=x")
        self.assertEqual(target.query, {"a": [""], "b": ["1", "2"], "c": ["A b"], "": ["x"]})
        self.assertTrue(target.has("a"))
        self.assertEqual(target.get("b"), "1")
        self.assertEqual(target.get("z"), "")

    def test_escapes(self) -> None:
        """A path's escapes are undone; a plus stays one; an escaped slash is a slash of the key."""
        self.assertEqual(parse_target(b"/v1/kv/a%20b+c%2Fd%ff").path, b"/v1/kv/a b+c/d\xff")

    def test_badEscapes(self) -> None:
        """An invalid escape in the path or the query is refused."""
        for raw in (b"/a%", b"/a%2", b"/a%zz"):
            self.assertRaises(BadPath, parse_target, raw)
        for raw in (b"/a?b=%", b"/a?%zz", b"/a?b;c"):
            self.assertRaises(BadQuery, parse_target, raw)

    def test_unprintable(self) -> None:
        """Control characters are refused, unless the configuration allows them."""
        for raw in (b"/a%00", b"/a%07", b"/a%7f", b"/a%0ab"):
            self.assertRaises(Unprintable, parse_target, raw)
            parse_target(raw, keep_unprintable=True)

    def test_unclean(self) -> None:
        """Empty and dot segments are redirected to the clean path; its escapes, query and trailing slash stay."""
        for raw, clean in {
            b"/v1/kv/a//b": b"/v1/kv/a/b",
            b"/v1/kv/a/../b?x": b"/v1/kv/b?x",
            b"/v1/kv/a/./b": b"/v1/kv/a/b",
            b"/v1/kv/a/..": b"/v1/kv",
            b"/v1/kv/a/.": b"/v1/kv/a",
            b"/v1/kv/a/./": b"/v1/kv/a/",
            b"/v1/kv//a;b:c": b"/v1/kv/a;b:c",
            b"/v1/kv//a%20b?x=%20": b"/v1/kv/a%20b?x=%20",
            b"/v1/kv//a!b": b"/v1/kv/a!b",
            b'/v1/kv//a"b': b"/v1/kv/a%22b",
            b"/v1/kv//\xc3\xa9": b"/v1/kv/%C3%A9",
            b"/v1/kv//a%2F%2Fb": b"/v1/kv/a%2F%2Fb",
            b"/../..": b"/",
            b"//": b"/",
        }.items():
            self.assertEqual(self.assertRaises(Redirected, parse_target, raw).location, clean)

    def test_dotsWithinNames(self) -> None:
        """Dots in a path stay unchanged unless a segment is exactly C{.} or C{..}."""
        self.assertEqual(parse_target(b"/v1/kv/.hidden/a..b/...").path, b"/v1/kv/.hidden/a..b/...")

    def test_absoluteForm(self) -> None:
        """A target that is a full URL, as proxies send it, is reduced to its path. The target C{*} is refused."""
        self.assertEqual(parse_target(b"http://host:8500/v1/kv/a?b").path, b"/v1/kv/a")
        self.assertRaises(BadPath, parse_target, b"*")

    @given(st.binary(max_size=80))
    def test_anyBytes(self, raw: bytes) -> None:
        """Any bytes are a target, or an error with a status. A redirect leads to a clean path."""
        try:
            parse_target(raw)
        except Redirected as redirected:
            location = redirected.location
            try:
                parse_target(location)
            except Redirected as again:
                self.fail(f"{raw!r} leads to {location!r}, which leads to {again.location!r}")
            except TxconsulError:
                pass
        except TxconsulError:
            pass


class OptionsTests(SynchronousTestCase):
    """The query options of reads."""

    def options(self, raw: bytes, defaults: ReadDefaults = NOTHING) -> QueryOptions:
        """The options of a target."""
        return read_options(parse_target(raw), defaults)

    def test_nothing(self) -> None:
        """Requests without options share one record."""
        self.assertIs(self.options(b"/v1/kv/a"), DEFAULT)
        self.assertIs(self.options(b"/v1/kv/a?raw&dc=dc1"), DEFAULT)

    def test_blocking(self) -> None:
        """The parameters C{index} and C{wait} become the minimum index and the maximum time of a blocking query."""
        options = self.options(b"/v1/kv/a?index=7&wait=5s")
        self.assertEqual((options.min_query_index, options.max_query_time), (7, 5 * SECOND))

    def test_consistency(self) -> None:
        """C{?stale} and a positive C{max_stale} allow stale reads, and C{?consistent} requires a consistent read."""
        self.assertTrue(self.options(b"/a?stale").allow_stale)
        self.assertTrue(self.options(b"/a?consistent").require_consistent)
        self.assertTrue(self.options(b"/a?max_stale=10s").allow_stale)
        self.assertFalse(self.options(b"/a?max_stale=0s").allow_stale)
        self.assertFalse(self.options(b"/a?max_stale=-1s").allow_stale)

    def test_refused(self) -> None:
        """
        A malformed C{wait}, C{index} or C{max_stale}, and conflicting consistency modes, raise L{BadRequest} with the
        reason.
        """
        for raw, text in {
            b"/a?wait=soon": "Invalid wait time",
            b"/a?wait=5": 'Invalid wait time: time: missing unit in duration "5": write "5s" for seconds',
            b"/a?index=-1": "Invalid index",
            b"/a?max_stale=soon": 'Invalid max_stale value "soon"',
            b"/a?stale&consistent": "Cannot specify ?stale with ?consistent, conflicting semantics.",
            b"/a?max_stale=1s&consistent": "Cannot specify ?stale with ?consistent, conflicting semantics.",
            b"/a?cached&consistent": "Cannot specify ?cached with ?consistent, conflicting semantics.",
        }.items():
            self.assertEqual(str(self.assertRaises(BadRequest, self.options, raw)), text)

    def test_discoveryMaxStale(self) -> None:
        """
        With C{discovery_max_stale}, catalog and health reads without a consistency mode are stale. Others are not.
        """
        defaults = ReadDefaults(discovery_max_stale=10 * SECOND)
        self.assertTrue(self.options(b"/v1/health/state/any", defaults).allow_stale)
        self.assertTrue(self.options(b"/v1/catalog/nodes?index=1", defaults).allow_stale)
        self.assertFalse(self.options(b"/v1/catalog/nodes?leader", defaults).allow_stale)
        self.assertFalse(self.options(b"/v1/catalog/nodes?consistent", defaults).allow_stale)
        self.assertFalse(self.options(b"/v1/kv/a", defaults).allow_stale)

    def test_cacheControl(self) -> None:
        """
        C{cache_control} reads C{max-age} and C{stale-if-error}, and treats C{max-age=0} as must-revalidate. Other
        directives are ignored, and a malformed age is refused.
        """
        self.assertEqual(
            cache_control("max-age=30, stale-if-error=60"), {"max_age": 30 * SECOND, "stale_if_error": 60 * SECOND}
        )
        self.assertEqual(cache_control("max-age=0"), {"max_age": 0, "must_revalidate": True})
        self.assertEqual(cache_control("no-cache, private"), {})
        self.assertRaises(BadRequest, cache_control, "max-age=long")
