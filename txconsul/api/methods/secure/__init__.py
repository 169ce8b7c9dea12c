"""The methods of secured clusters."""
