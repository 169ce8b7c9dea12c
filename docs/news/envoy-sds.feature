Envoy gets its certificates by SDS, so that a renewal or a rotation of the root closes no connection.
