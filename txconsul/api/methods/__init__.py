"""The methods that requests call, by feature."""
