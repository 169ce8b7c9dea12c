Passive health checks take `Consecutive5xx`, `ConsecutiveGatewayFailure` and `EnforcingConsecutiveGatewayFailure`, and `service-defaults` take `MaxRequestHeadersKB`.
