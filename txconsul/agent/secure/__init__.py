"""The parts of an agent in a secured cluster."""
