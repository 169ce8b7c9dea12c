"""Numbers as Go reads them."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.strconv import parse_decimal_uint


class DecimalUintTests(SynchronousTestCase):
    """Go's ParseUint for decimal numbers."""

    def test_numbers(self) -> None:
        """C{parse_decimal_uint} parses decimal numbers up to 2**64 - 1, also with leading zeros."""
        self.assertEqual(parse_decimal_uint("0"), 0)
        self.assertEqual(parse_decimal_uint("007"), 7)
        self.assertEqual(parse_decimal_uint("0" * 100 + "5"), 5)
        self.assertEqual(parse_decimal_uint("18446744073709551615"), 2**64 - 1)

    def test_others(self) -> None:
        """
        C{parse_decimal_uint} refuses anything but ASCII digits as "invalid syntax", and more than 64 bits as "out of
        range".
        """
        for text in ("", "-1", "+1", "0x10", "1.5", "1_000", "१", " 1"):
            error = self.assertRaises(ValueError, parse_decimal_uint, text)
            self.assertIn("invalid syntax", str(error))
        for text in ("18446744073709551616", "9" * 10_000):
            error = self.assertRaises(ValueError, parse_decimal_uint, text)
            self.assertIn("value out of range", str(error))
