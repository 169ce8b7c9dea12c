"""What C{apply}, C{history} and C{undo} share: requests for objects in their datacenters, and their differences."""
