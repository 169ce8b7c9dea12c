"""The certificate authorities, the types of auth methods, and the metric sinks that come with txconsul."""

from txconsul.providers import factories

consul = factories.BuiltinCAFactory()
vault = factories.VaultFactory()

jwt = factories.JWTFactory()
kubernetes = factories.KubernetesFactory()
oidc = factories.OIDCFactory()

statsd = factories.StatsdFactory()
dogstatsd = factories.DogStatsDFactory()
statsite = factories.StatsiteFactory()
