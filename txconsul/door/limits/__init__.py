"""The parts of rate limits that are loaded with the first limit."""
