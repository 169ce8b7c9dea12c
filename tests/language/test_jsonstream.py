"""JSON arrays that arrive in pieces."""

import json
from collections.abc import Iterator
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.jsonstream import elements
from txconsul.language.jsontext import BadJSONText, parse_json

_ANYTHING: st.SearchStrategy[Any] = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=8,
)


def pieces(text: str, size: int) -> list[str]:
    """Split the text."""
    return [text[at : at + size] for at in range(0, len(text), size)]


class ElementTests(SynchronousTestCase):
    """L{elements}."""

    @given(st.lists(_ANYTHING, max_size=5), st.integers(1, 9), st.sampled_from([None, 1, "\t"]))
    def test_anyList(self, values: list[Any], size: int, indent: int | str | None) -> None:
        """The elements of a list do not depend on the size of the pieces."""
        self.assertEqual(list(elements(pieces(json.dumps(values, indent=indent), size))), values)

    @given(
        st.text(alphabet='[]{}",:\\ \n12.tnul', max_size=12).map(lambda text: f"[{text}"),
        st.integers(1, 20),
    )
    def test_anyText(self, text: str, size: int) -> None:
        """Text that arrives in pieces gives the same elements, or the same error, as when it is parsed whole."""
        try:
            whole: Any = parse_json(text)
        except BadJSONText as error:
            self.assertEqual(str(self.assertRaises(BadJSONText, list, elements(pieces(text, size)))), str(error))
        else:
            self.assertEqual(list(elements(pieces(text, size))), whole)

    def test_noList(self) -> None:
        """A null is an empty list; other values are refused."""
        for size in (1, 99):
            self.assertEqual(list(elements(pieces(" null\n", size))), [])
            for text, kind in {"{}": "object", '"a"': "string", "-1": "number", "true": "bool"}.items():
                error = self.assertRaises(BadJSONText, list, elements(pieces(text, size)))
                self.assertEqual(str(error), f"json: cannot unmarshal {kind} into a list")
            self.assertRaises(BadJSONText, list, elements(pieces("nothing", size)))

    def test_asTheyCome(self) -> None:
        """An element is yielded before the next one has arrived, and an error ends the iteration."""

        def coming() -> Iterator[str]:
            yield '[{"a": 1}, '
            self.assertEqual(found, [{"a": 1}])
            yield "oops" + "x" * 100
            self.fail("read beyond the mistake")

        found: list[Any] = []
        with self.assertRaises(BadJSONText):
            found.extend(one for one in elements(coming()) if found.append(one))  # type: ignore[func-returns-value]
