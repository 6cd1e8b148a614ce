# Builds the container image from the source tree: docker build -t raftd .
# docs/guides/containers.md explains how to run the image.
ARG BASE=docker.io/library/debian:bookworm-slim

FROM $BASE AS build
WORKDIR /source
# The packages are a separate layer, which stays cached while the source changes.
COPY scripts/setup scripts/lib.sh scripts/
RUN scripts/setup --programs
COPY . .
RUN scripts/build --programs release raftd raftctl raftgate && deploy/collect build-release /collected

FROM $BASE
COPY --from=build /collected/packages /usr/share/raftd/packages
# A new volume inherits the mode of /var/lib/raftd, which lets any user ID create the cluster directory.
RUN apt-get update \
    && xargs apt-get install -y --no-install-recommends </usr/share/raftd/packages \
    && rm -rf /var/lib/apt/lists/* \
    && echo 'raftd:x:10001:10001::/var/lib/raftd:/usr/sbin/nologin' >>/etc/passwd \
    && echo 'raftd:x:10001:' >>/etc/group \
    && install -d -o 10001 -g 10001 -m 1777 /var/lib/raftd
COPY --from=build /collected/usr /usr
# Kubernetes can enforce runAsNonRoot only for a numeric user.
USER 10001:10001
ENV RAFTCTL_CLUSTER=/var/lib/raftd/cluster RAFTD_KAFKA=9092
VOLUME /var/lib/raftd
WORKDIR /var/lib/raftd
# Peers, native clients, HTTP and Kafka.
EXPOSE 7101 7201 7301 9092
# A member is not ready while it replays its log or waits for the others.
HEALTHCHECK --interval=5s --timeout=10s --start-period=5m CMD ["raftctl", "probe", "ready"]
# To record the commit: docker build --build-arg REVISION=$(git rev-parse HEAD) -t raftd .
ARG REVISION=
LABEL org.opencontainers.image.title="raftd" \
      org.opencontainers.image.description="A Raft-replicated log with HTTP and Kafka gateways" \
      org.opencontainers.image.version="0.7.0-dev" \
      org.opencontainers.image.licenses="MIT" \
      org.opencontainers.image.revision="$REVISION"
ENTRYPOINT ["raftctl"]
CMD ["run"]
