"""When a certificate should be replaced."""

#: It should be replaced if less time is left than both: these seconds, and this share of its lifetime.
RENEW_SECONDS, RENEW_SHARE = 28 * 86400, 0.4


def is_due(not_before: float, not_after: float, now: float, seconds: float = RENEW_SECONDS) -> bool:
    """Return whether a certificate has expired, or is so near its expiry that it should be replaced."""
    return not_after - now < min(seconds, RENEW_SHARE * (not_after - not_before))
