"""Users' bytes become text in one place."""

import re

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import modules

MARK = re.compile(r"\bBOM_|utf.8.sig|\\ufeff|\\xef\\xbb|\\xff\\xfe|\\xfe\\xff", re.IGNORECASE)


class DecodingTests(SynchronousTestCase):
    def test_noMarks(self) -> None:
        """No module looks at byte order marks."""
        wrong = [module for module, path in modules().items() if MARK.search(path.read_text())]
        self.assertEqual(wrong, [], "use txconsul.language.text_file_decoding.to_text")
