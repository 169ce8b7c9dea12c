"""What an agent reports about itself and its machine."""
