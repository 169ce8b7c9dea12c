"""A target for each parser that reads a network or a disk, and a program that fuzzes them: C{tox -e fuzz}."""
