"""Which characters are escaped. C{test_flags} tries each command."""

from io import BytesIO

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.served import ServedAgent
from txconsul.cli.command_call import write_line
from txconsul.cli.tables import table


class EscapeTests(SynchronousTestCase):
    """Lines, tables and raw output."""

    def test_lines(self):
        """Controls are escaped, also as single bytes. Tabs, line ends, letters and other bytes stay."""
        plain = "a\tb\r\nc\n\u011b\\".encode() + b"\xff"
        for text, shown in (
            (b"\x1b[2J\0\b\ra", rb"\x1b[2J\x00\x08\x0da"),
            ("\x7f\x9b\u202e", rb"\u007f\u009b\u202e"),
            (b"\x9b", rb"\x9b"),
            (plain, plain),
        ):
            write_line(stream := BytesIO(), text)
            self.assertEqual(stream.getvalue(), shown + b"\n")

    def test_table(self):
        """
        A newline in a table's cell is printed as an escape sequence, and the column is as wide as the escaped text.
        """
        self.assertEqual(table([["a\nb", "1"], ["c", "2"]]).splitlines(), [r"a\x0ab  1", "c       2"])

    def test_value(self):
        """C{kv get} prints all 256 byte values of a key unescaped, also with C{-recurse}."""
        agent, value = ServedAgent(), bytes(range(256))
        agent.run("kv", "put", "a", "-", stdin=value)
        self.assertEqual(agent.run("kv", "get", "a").out, value + b"\n")
        self.assertEqual(agent.run("kv", "get", "-recurse").out, b"a:" + value + b"\n")
