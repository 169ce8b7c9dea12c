`txconsul migrate copy` makes the data directory of a new agent from that of a stopped Consul agent, or the reverse.
