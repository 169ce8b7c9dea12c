"""The methods that requests call, by feature (layer 4)."""
