"""
Watches: what to request repeatedly, which responses are changes, and the data for handlers.

The command C{txconsul watch} and the agent use the same two classes: a L{plan.Plan} describes what is watched, and a
L{change_detection.ChangeDetector} provides the next request and detects changes.
"""
