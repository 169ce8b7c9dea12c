"""The libraries of clouds with mocks of their services, where no other machine can be reached."""
