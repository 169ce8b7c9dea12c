`txconsul apply` makes a cluster agree with a directory of config entries, policies, roles, auth methods and keys, and `txconsul export` writes such a directory.
