"""Go's templates."""
