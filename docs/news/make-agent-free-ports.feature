In the dict of `make_agent`, the port 0 is a free port, and `addresses` says which one the agent got.
