"""Base64 with Go's rules."""

import base64

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.base64 import BadBase64, decode_base64


class Base64Tests(SynchronousTestCase):
    """Go's standard encoding."""

    @given(st.binary(max_size=40), st.integers(1, 8))
    def test_decodes(self, data: bytes, width: int) -> None:
        """Encoded data is decoded, wherever it has line breaks."""
        text = base64.b64encode(data).decode()
        broken = "\r\n".join(text[at : at + width] for at in range(0, len(text), width))
        self.assertEqual(decode_base64(broken), data)

    def test_offsets(self) -> None:
        """The error has the offset of the first wrong byte, or of an incomplete group."""
        for text, offset in (
            ("***", 0),
            ("AAA*", 3),
            ("AAAA*", 4),
            ("A", 0),
            ("AA", 0),
            ("AAAAAA", 4),
            ("AA=", 3),
            ("AA=A", 3),
            ("A===", 1),
            ("AA==AA", 4),
            ("AA==\n=", 5),
            ("é", 0),
        ):
            error = self.assertRaises(BadBase64, decode_base64, text)
            self.assertEqual(str(error), f"illegal base64 data at input byte {offset}", text)

    @given(st.text(max_size=12) | st.text("AB=\n*", max_size=9))
    def test_decodesOrNames(self, text: str) -> None:
        """Any text is decoded, or refused with an offset inside it or at its end."""
        try:
            decode_base64(text)
        except BadBase64 as error:
            self.assertLessEqual(int(str(error).split()[-1]), len(text.encode()))
