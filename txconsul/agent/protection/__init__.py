"""What the data directory records of earlier starts, so that protection and data never end without a word."""
