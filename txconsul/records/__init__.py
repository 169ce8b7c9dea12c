"""
What agents send and store: the declaration of every record, its codecs, and filters on records.

C{watches} has no records. It has the plans of watches and their detection of changes, which the agent and the command
line share.
"""
