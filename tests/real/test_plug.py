"""
Pulling the plug: an agent under load is killed at a random moment, again and again, on the same data.

C{TXCONSUL_SEED_BASE} picks the moments.
"""

import base64
from random import Random
from typing import Any

from tests import SEED_BASE, tries
from tests.real.load import Locker, Writer, run_until
from tests.real.process import ProcessTestCase

PULLS = tries(2)
#: The load lasts so long before the plug is pulled, in seconds.
SHORTEST, LONGEST = 0.02, 0.6
WRITERS, LOCKERS = 24, 2


class PlugTests(ProcessTestCase):
    """After the process was killed, all acknowledged writes are there, in their order."""

    def test_killedAgainAndAgain(self) -> None:
        """
        After each SIGKILL under load, the restarted agent has every acknowledged write, lock, session and transaction.
        Each connection's writes survive in order without gaps, and no index decreases.
        """
        rng = Random(f"plug {SEED_BASE}")
        writers = [Writer(f"w{number}", rng) for number in range(WRITERS)]
        lockers = [Locker(f"l{number}") for number in range(LOCKERS)]
        clients: list[Any] = [*writers, *lockers]

        def enough() -> bool:
            """Whether much was acknowledged. On a busy machine, that takes more pulls."""
            return sum(one.total for one in writers) > 10 * PULLS and sum(one.total for one in lockers) > PULLS

        # the process should also be killed during snapshots and while the log is shortened
        tuning = {"raft_snapshot_threshold": 400, "raft_snapshot_interval": "200ms", "raft_trailing_logs": 100}
        configuration = self.configuration(**tuning)
        indexes: dict[str, int] = {}
        highest = 0
        for pull in range(10 * PULLS):
            if pull >= PULLS and enough():
                break
            process = self.run_agent("-config-file", configuration)
            self.wait_until_it_serves(process)
            where = f"pull {pull} of seed {SEED_BASE}"
            highest = self._check(where, writers, lockers, indexes, highest)
            for client in clients:
                client.connect(self.socket_path)
            run_until(clients, rng.uniform(SHORTEST, LONGEST), process.popen.kill)
            process.kill()
        process = self.run_agent("-config-file", configuration)
        self.wait_until_it_serves(process)
        self._check("the end", writers, lockers, indexes, highest)
        self.stopped(process)
        self.assertTrue(enough())

    def _check(
        self, where: str, writers: list[Writer], lockers: list[Locker], indexes: dict[str, int], highest: int
    ) -> int:
        """@param indexes: of each key, as it was seen last; brought up to date. @return: the state's index."""
        answer = self.ask("GET", "/v1/kv/?recurse&consistent")
        rows = {row["Key"]: row for row in answer.json()} if answer.status == 200 else {}
        for row in rows.values():
            row["counter"] = int(base64.b64decode(row["Value"]))
        counters = {key: row["counter"] for key, row in rows.items()}
        wrong = [
            f"{key}: its index fell from {indexes[key]} to {row['ModifyIndex']}"
            for key, row in rows.items()
            if row["ModifyIndex"] < indexes.get(key, 0)
        ]
        wrong += [f"{key} is gone" for key in indexes if key not in rows]
        indexes.update({key: row["ModifyIndex"] for key, row in rows.items()})
        if answer.index < highest:
            wrong.append(f"the index fell from {highest} to {answer.index}")
        sessions = self.ask("GET", "/v1/session/list").json()
        for writer in writers:
            wrong += writer.judge(counters)
        for locker in lockers:
            mine = {session["ID"] for session in sessions if session["Name"] == locker.name}
            wrong += locker.judge(counters, rows.get(locker.lock), mine)
            for session in mine:
                self.ask("PUT", f"/v1/session/destroy/{session}")
        self.assertEqual(wrong, [], where)
        return answer.index
