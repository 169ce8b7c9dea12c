"""A restriction from which a field is missing allows no more than before, or its author is told."""
