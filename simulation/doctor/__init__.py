"""The rules for the doctor, which all simulations with whole agents share."""
