`raft_logstore.backend` can name a plugin that stores a server's Raft log, and a server refuses the data of another backend; `examples/` has a package with a log in SQLite and a transport.
