"""Go's regular expressions."""
