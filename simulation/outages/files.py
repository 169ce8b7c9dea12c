"""The rules about the files of the simulated client agent, and damage to them."""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from random import Random

from simulation.agents import TOKEN
from simulation.outages.datacenter import HOUR, RECOVERY_TOKEN, SECRETS, OutageDatacenter
from txconsul.agent.stored.files import decode_file
from txconsul.agent.stored.items import BYTES_MAX
from txconsul.testing.cache_disk import CacheDisk

#: Changes of instances are written at most so often.
WRITE_INTERVAL_SECONDS = 2.0

#: Takes the name of a rule, whether it holds, and what is wrong otherwise.
Require = Callable[[str, object, str], None]


def check_contents(dc: OutageDatacenter, require: Require) -> None:
    """Check the files after the agent has had time to write them."""
    calls = dc.disk.blocking_calls
    require("disk_never_blocks", not calls, f"the reactor calls {calls[:3]}")
    for name, data in dc.disk.contents.items():
        with suppress(ValueError):
            data += decode_file(data, BYTES_MAX).data  # it may be compressed
        has_secret = any(secret.encode() in data for secret in (*SECRETS.values(), TOKEN, RECOVERY_TOKEN))
        require("files_have_no_tokens", not has_secret, f"{name} has the secret of a token")
        if "mailer" not in dc.proxies:
            is_needed = b"mailer" not in data or b"web-sidecar-proxy" in data  # proxies may share a response
            require("unused_files_are_deleted", is_needed, f"{name} is of a deregistered service")


def check_churn_writes(dc: OutageDatacenter, since: float, require: Require) -> None:
    """Check the writes since a time after which only instances have changed."""
    times = defaultdict(list)
    for at, name in dc.disk.writes:
        if at > since:
            times[name].append(at)
    shortest = min((later - earlier for one in times.values() for earlier, later in pairwise(one)), default=HOUR)
    require("writes_are_rare", shortest >= WRITE_INTERVAL_SECONDS, f"a file is written after {shortest:.1f} s")


def check_idle_writes(dc: OutageDatacenter, since: float, require: Require) -> None:
    """Check the writes since the last change. With a short maximum age, the agent notes its contact more often."""
    names = [name for at, name in dc.disk.writes if at > since]
    notes = 1 + 10 * (dc.clock.now - since) / dc.max_age if dc.max_age < 10 * HOUR else 0
    require("writes_are_rare", len(names) <= notes, f"an idle agent writes {names}")


def damage(disk: CacheDisk, rng: Random) -> list[str]:
    """Shorten some files, change a bit, or fill them with zeros. Return their names."""
    names = rng.sample(sorted(disk.contents), min(len(disk.contents), rng.choice((1, 1, 4, 100))))
    for name in names:
        data = disk.contents[name] or b"?"
        at = int(rng.random() * len(data))
        flipped = data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
        disk.overwrite(name, rng.choice((data[:at], flipped, flipped, bytes(len(data)), b"")))
    return names
