"""Compares this machine's clock with the leader's, which gives the changes in the history their times."""

from __future__ import annotations

import time

from txconsul.cli.api_client import APIClient
from txconsul.cli.commands.history_requests import read_page
from txconsul.language.duration import SECOND
from txconsul.language.go.time import format_time, pack_time, parse_time, unpack_time
from txconsul.records.history import KEY

#: Clocks that differ by no more count as equal, as for the doctor.
_TOLERANCE = 2 * SECOND
#: A request that takes longer is repeated, up to L{_REQUESTS_MAX} times, since it says little about the clocks.
_QUICK = SECOND // 2
_REQUESTS_MAX = 3
#: No change has a higher index, so the server searches nothing.
_LAST_INDEX = 2**63 - 1


def leader_clock_offset(client: APIClient) -> int:
    """
    Return by how many ns the leader's clock may be ahead; negative if it is behind.

    The leader reads its clock between the start and the end of a request. The result is 0 unless the clocks differ
    wherever that was, and if the leader runs a release that does not tell its time.

    @raise ApiError: the history cannot be read.
    """
    lowest = -(2**63)
    highest = 2**63
    for _ in range(_REQUESTS_MAX):
        sent = time.time_ns()
        page = read_page(client, {"kind": KEY, "after": str(_LAST_INDEX), "now": format_time(pack_time(sent))})
        if "Now" not in page:
            return 0
        leaders = unpack_time(parse_time(page["Now"]))
        lowest = max(lowest, leaders - time.time_ns())
        highest = min(highest, leaders - sent)
        if highest - lowest <= _QUICK:
            break
    return highest if lowest > _TOLERANCE else lowest if highest < -_TOLERANCE else 0
