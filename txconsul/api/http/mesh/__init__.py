"""Routes of the service mesh."""
