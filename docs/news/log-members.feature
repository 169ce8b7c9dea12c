Every agent logs the members that join, leave or fail, and why a check fails, also one that has never passed.
