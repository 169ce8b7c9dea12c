"""The kinds of objects in a set. A further one needs a subclass of C{SetKind}, and a place in C{table}."""
