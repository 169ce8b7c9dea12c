"""
Today's txconsul opens what each release has stored, and has each name that a release has offered.

C{python -m tests.released} records a new release. The keys and tokens in the data were made for these tests, and
protect nothing.
"""
