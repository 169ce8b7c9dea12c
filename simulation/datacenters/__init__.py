"""The simulation of a federation of datacenters."""
