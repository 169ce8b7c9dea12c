"""Two plugins for txconsul: a transport that counts bytes, and a Raft log in SQLite."""
