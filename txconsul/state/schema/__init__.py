"""The tables of the state, and the indexes that follow their changes."""
