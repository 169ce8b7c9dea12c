`check-promotion` notes that a promotion ends the mesh calls of the lost primary's remaining machines.
