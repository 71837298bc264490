# An image with the compiled kvorum, kvorumctl and kvorumutl, also under etcd's names.
# Build it in the repository's root:
#   docker build -f deploy/Dockerfile -t kvorum .
# With --build-context tree=FOLDER, it takes an unpacked archive or dist/server instead of compiling.
FROM python:3.15-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends make
WORKDIR /src
COPY .python-version Makefile pyproject.toml README.md LICENSE NOTICE ./
COPY deploy/install-service deploy/kvorum.env deploy/
COPY deploy/completions deploy/completions
COPY deploy/systemd deploy/systemd
COPY requirements requirements
COPY scripts scripts
COPY src src
# The build context has no repository. For `kvorum --version`, add --build-arg COMMIT=$(git rev-parse HEAD).
ARG COMMIT
RUN if [ -n "$COMMIT" ]; then echo "$COMMIT" >src/kvorum/commit.txt; fi
RUN make dist/server

FROM scratch AS tree
COPY --from=build /src/dist/server /

FROM debian:13-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -r /var/lib/apt/lists/*
# OpenShift runs a container as a random user in group 0.
RUN useradd --system --uid 10001 --home-dir /var/lib/kvorum --create-home kvorum \
    && chgrp 0 /var/lib/kvorum && chmod g=u /var/lib/kvorum
COPY --from=tree / /opt/kvorum
RUN cd /usr/local/bin && ln -s /opt/kvorum/bin/kvorum etcd \
    && for tool in ctl utl; do ln -s /opt/kvorum/bin/kvorum$tool . && ln -s kvorum$tool etcd$tool; done
COPY deploy/entrypoint.sh /usr/local/bin/kvorum
COPY deploy/healthcheck /usr/local/bin/healthcheck
ENV KVORUM_HEALTH_SOCKET=kvorum-health
# kubeadm's files belong to root. For its manifest, build with --build-arg RUN_AS=0.
ARG RUN_AS=10001
USER $RUN_AS
WORKDIR /var/lib/kvorum
VOLUME /var/lib/kvorum
# Port 2379 is for clients. Until you enable authentication or require certificates, every client that reaches it can
# read and write all keys, so publish it on loopback only: docker run -p 127.0.0.1:2379:2379 kvorum
# Port 2380 is for other members. Keep everything else away from it. By default it serves only localhost.
EXPOSE 2379 2380
LABEL org.opencontainers.image.title="Kvorum" \
      org.opencontainers.image.description="An etcd server. Port 2379: clients, without TLS and authentication unless set up; port 2380: other members." \
      org.opencontainers.image.licenses="Apache-2.0"
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["/usr/local/bin/healthcheck"]
ENTRYPOINT ["kvorum"]
