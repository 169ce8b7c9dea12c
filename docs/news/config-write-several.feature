`config write` takes several files, and writes them in an order that the servers accept.
