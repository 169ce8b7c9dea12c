"""The changes of keys as events: how they are made, cached and published."""
