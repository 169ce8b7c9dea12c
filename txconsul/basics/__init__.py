"""Small classes that every layer uses: growing pauses, caches with a budget, and former names (layer 0)."""
