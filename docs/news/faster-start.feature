Commands and agents start faster, and a client agent does not load the code of servers.
