"""Checks that each read declares what it uses. The tests and the simulations share this."""
