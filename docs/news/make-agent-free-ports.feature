In the dict of `make_agent`, a port may be `"free"`, and `addresses` says which one the agent got.
