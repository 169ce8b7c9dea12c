"""The timeline, the load of the last hour, and the changes of checks."""
