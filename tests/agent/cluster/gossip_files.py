"""Real files for the gossip pools of an agent in memory, which otherwise has none."""

import os
from pathlib import Path

import txconsul.testing.memory_agent


def keep_gossip_files(case, agent):
    """Let the agent store Serf's snapshots and its keyrings from its next start on. Return their directory."""
    directory = Path(os.path.abspath(case.mktemp()))
    directory.mkdir()
    make_stores = txconsul.testing.memory_agent.Stores

    def with_directory(**stores):
        return make_stores(**stores | ({"serf": str(directory)} if stores["node_id"] == agent.node_id else {}))

    case.patch(txconsul.testing.memory_agent, "Stores", with_directory)
    return directory
