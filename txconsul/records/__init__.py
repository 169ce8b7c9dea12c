"""What agents send and store: the declaration of every record, its codecs, and filters on records."""
