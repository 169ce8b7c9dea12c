"""The simulation C{doctor}: each fault of the other simulations alone, for more than a minute."""
