"""The procedures of the manual, with their steps in other orders."""
