# An image with the compiled kvorum, kvorumctl and kvorumutl, also under etcd's names.
# Build it in the repository's root:
#   docker build -f deploy/Dockerfile -t kvorum .
FROM python:3.15-slim AS build
RUN apt-get update
RUN apt-get install -y --no-install-recommends gcc libc6-dev make
WORKDIR /src
COPY Makefile pyproject.toml README.md LICENSE NOTICE ./
COPY requirements/run.lock requirements/compile.lock requirements/
COPY scripts ./scripts
COPY src ./src
# The build context has no repository. For `kvorum --version`, add --build-arg COMMIT=$(git rev-parse HEAD).
ARG COMMIT
RUN if [ -n "$COMMIT" ]; then echo "$COMMIT" >src/kvorum/commit.txt; fi
RUN make install INTO=/opt/kvorum
COPY deploy/debian/copyright ./
RUN cp NOTICE /opt/kvorum && scripts/package/licenses.sh copyright /opt/kvorum >/opt/kvorum/copyright
# If the compiler fails, make install continues with the slower build. An image must not.
RUN /opt/kvorum/bin/kvorum --version | grep -x 'Build: compiled' || { cat dist/compile.log; exit 1; }
# Some builders round the times of files, after which Python would ignore bytecode that is validated by time.
RUN /opt/kvorum/bin/python -m compileall -q -f --invalidation-mode checked-hash /opt/kvorum/lib

FROM python:3.15-slim
# The base has no bytecode, and a container cannot write any, so each start would compile the standard library.
RUN python -m compileall -q -f --invalidation-mode checked-hash -x '/(site-packages|tests?|idlelib)/' \
    /usr/local/lib/python3.15
COPY --from=build /opt/kvorum /opt/kvorum
# OpenShift runs a container as a random user in group 0.
RUN useradd --system --uid 10001 --home-dir /var/lib/kvorum --create-home kvorum \
    && chgrp 0 /var/lib/kvorum && chmod g=u /var/lib/kvorum
RUN cd /opt/kvorum/bin && mv kvorum etcd && ln -s kvorumctl etcdctl && ln -s kvorumutl etcdutl
RUN ln -s /opt/kvorum/bin/etcd* /usr/local/bin
COPY deploy/entrypoint.sh /opt/kvorum/bin/kvorum
COPY deploy/healthcheck /opt/kvorum/bin/healthcheck
ENV KVORUM_HEALTH_SOCKET=kvorum-health
ENV PATH=/opt/kvorum/bin:$PATH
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
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["/opt/kvorum/bin/healthcheck"]
ENTRYPOINT ["kvorum"]
