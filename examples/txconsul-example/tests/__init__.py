"""The tests of the example's plugins."""
