`txconsul operator rotate-gossip-key` replaces the gossip keys of all datacenters of a secured cluster, also for agents that are off.
