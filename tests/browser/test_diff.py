"""The difference between two texts in a browser."""

import json
from random import Random

from tests.browser.browser import BrowserTestCase

#: For each pair of texts: whether its runs give both texts again, and how many lines they keep.
COMPARE = """
return import("./text/compare.js").then(({linesOf, runsOf}) => JSON.parse(arguments[0]).map(([before, after]) => {
  const runs = runsOf(linesOf(before), linesOf(after));
  const same = runs.filter((run) => run.same);
  const whole = runs.flatMap((run) => run.before).join("") === before
    && runs.flatMap((run) => run.same ? run.before : run.after).join("") === after;
  return [whole, same.flatMap((run) => run.after).length];
}));
"""
#: For each pair of a stored and a typed text: what is saved, and whether both texts come through unchanged.
LINE_ENDS = """
return import("./text/compare.js").then(({asTyped, withLineEnds}) => JSON.stringify(JSON.parse(arguments[0]).map(
  ([stored, text]) => {
    const saved = withLineEnds(stored, asTyped(text));
    return [saved, asTyped(saved) === asTyped(text) && withLineEnds(stored, asTyped(stored)) === stored];
  })));
"""
#: The first attempt to save fails.
REVIEW = """
const [before, after] = arguments;
let attempts = 0;
const save = async () => { if (!attempts++) throw new Error("No room."); };
import("./text/diff.js").then(async ({reviewThenSave}) => {
  window.answer = [await reviewThenSave({title: "Save it?", before, after, save}), attempts];
});
"""


class DiffTests(BrowserTestCase):
    """The modules alone."""

    def texts(self, selector: str) -> list[str]:
        """The text of each element."""
        return [one.text for one in self.browser.find_elements("css selector", selector)]

    def test_difference(self) -> None:
        """
        The difference between random texts reproduces both of them, and saving keeps their line endings. The review
        dialog marks the changes, folds unchanged lines, and shows the error of a failed save.
        """
        self.open("dc1/kv/")
        chance = Random(1)
        pairs = [["".join(chance.choices("ab\n\n\r", k=chance.randrange(40))) for _ in "12"] for _ in range(300)]
        pairs.append(["".join(chance.choices(("a\n", "b\n"), k=256_000)) for _ in "12"])
        pairs.append(["a\nb\nb\na\nb\nb\na\n", "b\nb\na\nb\na\nb\n"])
        results = self.browser.execute_script(COMPARE, json.dumps(pairs))
        self.assertEqual([whole for whole, _ in results], [True] * len(pairs))
        self.assertEqual(results[-1][1], 5)

        pairs.append(["\ufeffa\r\nb\nc\rd\r\ne", "d\na\nb\nC\nnew\ne\n"])
        results = json.loads(self.browser.execute_script(LINE_ENDS, json.dumps(pairs)))
        self.assertEqual([same for _, same in results], [True] * len(pairs))
        self.assertEqual(results[-1][0], "\ufeffd\r\na\r\nb\nC\rnew\r\ne\r\n")

        lines = "".join(f"line {number}\n" for number in range(30))
        self.browser.execute_script(REVIEW, f"port = 80\r\n{lines}end\r\n", f"port = <b>\r\n{lines}\ufeffend\n")
        self.sees("2 lines added, 2 removed")
        self.assertEqual(self.texts(".diff del"), ["80", "CRLF"])
        self.assertEqual(self.texts(".diff ins"), ["<b>", "<U+FEFF>", "LF"])
        self.assertNotIn("line 15", self.text())
        self.click("24 unchanged lines")
        self.sees("line 15")
        self.click("Save")
        self.sees("No room.")
        self.click("Save")
        self.assertEqual(self.until(lambda page: page.execute_script("return window.answer")), [True, 2])
        self.assertEqual(self.texts("dialog"), [])

        self.browser.execute_script(REVIEW, "a\n" * 256_000, "b\n" * 256_000)
        self.sees("256,000 lines added", "Show more of the difference")
        self.click("Cancel")
        self.until(lambda page: page.execute_script("return window.answer") == [False, 0])
