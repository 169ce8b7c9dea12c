# Build it in the root of a checkout: docker build -f contrib/Dockerfile -t txconsul .
FROM python:3.15-slim AS build
WORKDIR /src
COPY setup.cfg pyproject.toml README.md LICENSE ./
COPY txconsul txconsul
COPY twisted twisted
RUN python -m venv --without-pip /opt/txconsul && pip --python /opt/txconsul install --no-cache-dir '.[aws,k8s]'

FROM python:3.15-slim
# The entry point needs tini. The probes and jobs of HashiCorp's Helm chart need curl.
RUN apt-get update && apt-get install --yes --no-install-recommends curl tini && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/txconsul /opt/txconsul
COPY contrib/docker-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
ENV PATH=/opt/txconsul/bin:$PATH
# The chart runs the program "consul" as user 100 in group 1000, with its files in /consul.
RUN chmod 755 /usr/local/bin/docker-entrypoint.sh \
    && ln -s /opt/txconsul/bin/txconsul /bin/consul \
    && groupadd --gid 1000 consul \
    && useradd --system --non-unique --uid 100 --gid 1000 --no-create-home consul \
    && install -d -o consul -g consul /consul/data /consul/config
# The last command writes Twisted's list of plugins, which the agent's user cannot write.
RUN useradd --uid 10001 --no-create-home txconsul \
    && install -d -o txconsul -g txconsul /var/lib/txconsul /etc/txconsul.d \
    && python -c "from twisted.plugin import IPlugin, getPlugins; list(getPlugins(IPlugin))"
USER 10001
# "helm test" writes a file into the working directory.
WORKDIR /var/lib/txconsul
VOLUME /var/lib/txconsul
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8501 8502 8503 8600 8600/udp
ENTRYPOINT ["docker-entrypoint.sh"]
# A server for trials, in memory. Give other arguments for a real one.
CMD ["agent", "-dev", "-client=0.0.0.0"]
