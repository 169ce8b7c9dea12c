A mesh gateway no longer subscribes to the names of sidecars, so it starts with less CPU time and memory.
