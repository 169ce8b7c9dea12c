# script/docs copies the pages to docs_dir and runs mkdocs. Use "tox -e docs".
site_name: txconsul
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false
strict: true

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # the site loads nothing from other hosts
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

not_in_nav: |
  /contrib/
  /tests/

nav:
  - Home: README.md
  - docs/getting-started.md
  - docs/concepts.md
  - Operate:
      - docs/configuration.md
      - docs/operating.md
      - docs/containers.md
      - docs/outages.md
      - docs/clocks.md
      - docs/backups.md
      - docs/datacenters.md
      - docs/rate-limits.md
      - docs/audit-log.md
      - docs/ui.md
      - docs/systems.md
      - docs/secure.md
      - docs/tls.md
      - docs/transports.md
      - docs/acl.md
      - docs/oidc.md
      - docs/metrics.md
      - docs/troubleshooting.md
      - docs/upgrading.md
      - docs/migrating.md
  - Use:
      - docs/services.md
      - docs/dns.md
      - docs/http.md
      - docs/kv.md
      - docs/events.md
      - docs/filter.md
      - docs/queries.md
      - docs/watches.md
      - Service mesh:
          - docs/mesh/index.md
          - docs/mesh/envoy.md
          - docs/mesh/bootstrap.md
          - docs/mesh/kubernetes.md
          - docs/mesh/intentions.md
          - docs/mesh/traffic.md
          - docs/mesh/transparent-proxy.md
          - docs/mesh/locality.md
          - docs/mesh/limits.md
          - docs/mesh/observability.md
          - docs/mesh/gateways.md
          - docs/mesh/api-gateway.md
          - docs/mesh/certificates.md
          - docs/mesh/vault.md
          - docs/mesh/datacenters.md
          - docs/mesh/extensions.md
          - docs/mesh/troubleshooting.md
      - docs/peering.md
      - docs/cli.md
  - Python:
      - docs/client.md
      - docs/client-features.md
      - docs/web-applications.md
      - docs/testing.md
      - docs/extending.md
      - API reference: api/index.html
  - About:
      - docs/compatibility.md
      - docs/tested.md
      - Benchmarks: benchmarks/RESULTS.md
      - docs/glossary.md
      - Changelog: CHANGELOG.md
  - Develop:
      - docs/contributing.md
      - Internals:
          - Overview: docs/internals/README.md
          - docs/internals/tour.md
          - docs/internals/design.md
          - docs/internals/http.md
          - docs/internals/dns.md
          - docs/internals/rpc.md
          - docs/internals/raft.md
          - docs/internals/state.md
          - docs/internals/storage.md
          - docs/internals/gossip.md
          - docs/internals/agent.md
          - docs/internals/caching.md
          - docs/internals/overload.md
          - docs/internals/acl.md
          - docs/internals/secure.md
          - docs/internals/secured-agents.md
          - docs/internals/mesh.md
          - docs/internals/client.md
          - docs/internals/simulation.md
      - Wire formats:
          - Overview: docs/internals/wire/README.md
          - docs/internals/wire/gossip.md
          - docs/internals/wire/rpc.md
          - docs/internals/wire/raft.md
