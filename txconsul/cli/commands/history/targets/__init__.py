"""How C{undo} reads, compares, checks and writes each kind of object."""
