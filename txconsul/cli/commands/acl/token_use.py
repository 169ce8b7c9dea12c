"""The last use of tokens, for C{txconsul acl token list}."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from itertools import batched

from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.acl.format import go_time, token_lines
from txconsul.cli.commands.acl.object_requests import Item

#: As many as the agent takes in one request.
_PAGE = 500
_PATH = "/v1/txconsul/acl/token-use"


def with_last_use(call: Call, tokens: list[Item], unused_ns: int) -> list[Item]:
    """
    Add the field C{LastUse} to tokens, and say on standard error what is not known.

    @param unused_ns: keep only those that are certainly unused for so long; 0 for all.
    """
    client, gaps, kept_tokens, uncertain = call.client(), dict[str, None](), [], 0
    for page in batched(tokens, _PAGE, strict=False):
        body = {"AccessorIDs": [token["AccessorID"] for token in page]}
        reply = client.call("POST", _PATH, body=body, error_prefix="Failed to retrieve the use of tokens").fields()
        if "Now" not in reply:
            raise Failed("Failed to retrieve the use of tokens: the agent's response has no time")
        gaps |= dict.fromkeys(reply["Gaps"] or ())
        use_by_accessor = {use.pop("AccessorID"): use for use in reply["Tokens"] or ()}
        cutoff_time = _seconds(reply["Now"]) - unused_ns / 1e9
        for token in page:
            use = use_by_accessor.get(token["AccessorID"], {"Exact": False}) | {"KnownSince": reply["Since"]}
            if not unused_ns or ("UnusedSince" in use and _seconds(use["UnusedSince"]) <= cutoff_time):
                kept_tokens.append(token | {"LastUse": use})
            elif _seconds(use.get("LastUsed") or token["CreateTime"]) <= cutoff_time:
                uncertain += 1
    for gap in gaps:
        call.print_error(f"Uses are not known for: {gap}")
    if uncertain:
        call.print_error(f"Left out: {uncertain} more without a known use in that time, but it is not certain.")
    return kept_tokens


def with_last_use_if_possible(call: Call, tokens: list[Item]) -> list[Item]:
    """Like L{with_last_use}, but agents without this feature give the tokens alone."""
    try:
        return with_last_use(call, tokens, 0)
    except Failed:
        call.print_error("The last use of the tokens is not known; -last-used says why.")
        return tokens


def used_token_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for a token, with its last use if it has that field."""
    return token_lines(item, meta, last_use_in_words(item["LastUse"]) if "LastUse" in item else "")


def last_use_in_words(use: Item) -> str:
    """Return the field C{LastUse} of a token as text."""
    if "LastUsed" in use:
        return go_time(use["LastUsed"]) + ("" if use["Exact"] else ", or later")
    if use["Exact"]:
        return "never"
    if "UnusedSince" in use:
        return f"not since {go_time(use['UnusedSince'])}; not known before"
    return f"not known; no use seen since {go_time(use['KnownSince'])}"


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
