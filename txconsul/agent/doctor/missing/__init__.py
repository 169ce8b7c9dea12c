"""Compares what should be there with what is: the agents, and the files of the data directory."""
