"""Some things are written once, such as growing pauses and searches in errors' texts. These tests find a new copy."""

import ast
import re
from functools import cache

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import modules

HINT = "see 'Add a background job' in docs/internals/recipes.md"

_PAUSE = r"[\w.]*(?:pause|retry|backoff|delay|seconds|wait|sleep|interval)\w*"
_FACTOR = r"(?:2|2\.0|1\.5|3)"
#: A time that is multiplied and stored again, or multiplied by a power.
GROWING_PAUSE = re.compile(
    rf"{_PAUSE} \*= {_FACTOR}\b"
    rf"|min\((?:{_FACTOR} \* {_PAUSE}|{_PAUSE} \* {_FACTOR}),"
    rf"|({_PAUSE}) = (?:{_FACTOR} \* \1|\1 \* {_FACTOR})\b"
    rf"|{_PAUSE} \* (?:{_FACTOR} ?\*\*|[\w.]+\*\*2)"
    rf"|{_FACTOR} ?\*\* ?(?:min\()?[\w.]*(?:failure|attempt|retries|tries)",
    re.IGNORECASE,
)
#: A name for the type of work in steps, or that type written out.
STEPS = re.compile(r"^_?Steps = |Generator\[None, None, ", re.MULTILINE)
#: A constant of a few milliseconds for a share of a turn, or a slicer with a length of its own.
SLICE = re.compile(r"^\w*(?:TURN|SLICE|PIECES|BACKGROUND|BUDGET)\w* = 0\.0[01]\d*|\bTimeSlicer\([\w.]+, ", re.MULTILINE)
#: A search for a text that has a function in L{txconsul.errors}, or a constant for such a search.
ERROR_SEARCH = re.compile(
    r"can't find (?:method|service)|str\(Unknown(?:Method|Service)\("
    r'|"tls: ?"(?! \+)|(?:"ACL not found"|ACLNotFound\.text) (?:not )?in '
    r'|(?:with\(|== |[A-Z] = )(?:"ACL not found"|ACLNotFound\.text)'
)
#: A test of whether the body of a response has parts.
BODY_TYPE = re.compile(r"(?:isinstance|type)\(response\.body\b")
#: An assignment to Raft's commit index.
COMMIT_CHANGE = re.compile(r"(?:log\.|_known_)commit [-+]?= ")

#: The modules with a loop of blocking queries, and why they do not use C{follow}.
OWN_LOOPS = {
    "system.scheduling.query_loop": "it is follow",
    "cli": "commands do not load Twisted",
    "client": "it runs without Twisted, and raises errors to its caller",
    "simulation": "its clients check the agent from outside",
}


@cache
def sources():
    """The text of each module, by its name without C{txconsul}."""
    return {name.removeprefix("txconsul."): path.read_text("utf-8") for name, path in modules().items()}


def matching(pattern):
    """The names of the modules in which a pattern occurs."""
    return {name for name, source in sources().items() if pattern(source)}


def has_growing_pause(source):
    return any(GROWING_PAUSE.search(line) for line in source.splitlines() if "*" in line)


def has_query_loop(source):
    """Whether a C{while} loop sends a blocking query, or stores the index of an awaited response."""
    if (
        "while " not in source
        or not re.search("index|next_params", source)
        or not re.search(r"await |\.call\(", source)
    ):
        return False
    sends = r"min_query_index=|next_params\(|\.blocking\(|index = .*await |(?s:await .*index\b.* = .*response\.index)"
    return any(re.search(sends, ast.unparse(node)) for node in ast.walk(ast.parse(source)) if type(node) is ast.While)


def logs_bare_error(source):
    """Whether a line of the log gets an error's text, which may be empty."""
    bare = re.compile(r"getErrorMessage\(|=str\((error|\w+\.value)\)")
    calls = [node for node in ast.walk(ast.parse(source)) if type(node) is ast.Call] if bare.search(source) else []
    levels = ("debug", "info", "warn", "error", "critical", "emit")
    return any(bare.search(ast.unparse(call)) for call in calls if getattr(call.func, "attr", "") in levels)


class SinglePlaceTests(SynchronousTestCase):
    def test_errorText(self):
        """A logged error has a text, or else its type."""
        self.assertEqual(matching(logs_bare_error), set(), "pass the error itself, or use txconsul.errors.error_text")

    def test_errorSearch(self):
        """Only L{txconsul.errors} searches a text for an unknown method, an unknown token or a failure of TLS."""
        hint = "use is_unknown_method, is_acl_not_found or is_tls_error of txconsul.errors"
        self.assertEqual(matching(ERROR_SEARCH.search), {"errors"}, hint)

    def test_wholeBody(self):
        """No reader treats a body in parts in its own way. The audit log only passes the parts on."""
        self.assertEqual(
            matching(BODY_TYPE.search), {"net.http_server.streaming", "api.http.audit_log"}, "use whole_body"
        )

    def test_commitIndex(self):
        """Only L{txconsul.raft.server_state} changes the commit index."""
        self.assertEqual(matching(COMMIT_CHANGE.search), {"raft.server_state"}, "call a method of ServerState")

    def test_backoff(self):
        """Only L{txconsul.basics.backoff} computes a growing pause."""
        self.assertEqual(matching(has_growing_pause) - {"basics.backoff"}, set(), HINT)

    def test_follow(self):
        """Only L{txconsul.system.scheduling.query_loop} repeats a blocking query, where it can be used."""
        found = matching(has_query_loop)
        self.assertEqual({name for name in found if not {name, name.partition(".")[0]} & {*OWN_LOOPS}}, set(), HINT)

    def test_steps(self):
        """Only L{txconsul.basics.steps} declares the type of steps. The client's call is an awaitable, not steps."""
        self.assertEqual(matching(STEPS.search), {"basics.steps", "client.runtime.call"}, HINT)

    def test_slice(self):
        """Only L{txconsul.basics.steps} has the length of a slice. The simulation pauses after each step."""
        self.assertEqual(matching(SLICE.search), {"basics.steps", "simulation.server"}, HINT)

    def test_findsCopies(self):
        """The searches find the usual ways to write these things."""
        for line in (
            "self._retry_seconds *= 2",
            "pause, retry = retry, min(2 * retry, self.retry_max)",
            "delay = delay * 2",
            "pause = PAUSE_SECONDS * 2**attempt",
            "return min(RETRY_SECONDS * self._failures**2, RETRY_SECONDS_MAX)",
            "pause = min(2.0 ** min(failures - FREE, 30), 60)",
        ):
            self.assertTrue(has_growing_pause(line), line)
        for body in (
            "await ask(QueryOptions(min_query_index=index))",
            "self.index = await self.copy(self.index)",
            "response = await query(index); index = response.index",
        ):
            self.assertTrue(has_query_loop(f"async def run():\n while True: {body}"), body)
