The string of a `mesh:` server takes `id`, `address`, `tags` and `meta`, and two servers with one port on different addresses are two instances.
