`txconsul operator raft recover -save FILE [-before INDEX]` writes a snapshot from the data directory of a stopped server.
