"""Go's times in 15 bytes."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.time import BadTime, format_time, parse_time

FIRST, LAST = "0001-01-01T00:00:00Z", "9999-12-31T23:59:59.999999999Z"


class FormatTests(SynchronousTestCase):
    """Whatever a request or a snapshot has stored can be shown."""

    def test_outOfRange(self) -> None:
        """A time outside the years 1 to 9999 is shown as the nearest one within."""
        for text, shown in (
            (FIRST, FIRST),
            (LAST, LAST),
            ("0001-01-01T00:00:00+01:00", FIRST),
            ("9999-12-31T23:59:59-01:00", LAST),
        ):
            self.assertEqual(format_time(parse_time(text)), shown)
        self.assertEqual(format_time(b"\1" * 15), LAST)

    def test_invalid(self) -> None:
        """Bytes that are no time are shown as the zero time."""
        for data in (b"", b"\1", b"\xff" * 15):
            self.assertEqual(format_time(data), FIRST)


class ParseTests(SynchronousTestCase):
    """Times in requests."""

    def test_endOfDay(self) -> None:
        """The hour 24 is refused, as in Go."""
        self.assertRaises(BadTime, parse_time, "2027-01-08T24:00:00Z")

    def test_lastYear(self) -> None:
        """A time after the year 9999, which Consul cannot show, becomes the end of that year."""
        self.assertEqual(parse_time("9999-12-31T23:59:59-01:00"), parse_time(LAST))
