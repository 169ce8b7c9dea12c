"""A restriction from which a field is missing allows no more than before, or causes a warning or an error."""
