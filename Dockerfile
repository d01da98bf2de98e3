# syntax=docker/dockerfile:1
# The image of a hub:
#
#     docker build -t ironhub .
#     docker run -d --name hub -p 8883:8883 -p 5671:5671 -p 443:443 -p 9093:9093 -v hub:/var/lib/ironhub --read-only ironhub
#     docker exec hub ironhub device create dev1
#
# Build arguments:
#   BASE_IMAGE  Debian 12 or later, or a derivative. The programs run on the release on which they were built.
#   BINARIES    `build` compiles the programs in the image (30 minutes on two cores). `prebuilt` copies them from PROGRAMS;
#               strip them first. Old versions of buildah need this argument in any case.
#   PROFILE     `production` optimizes the programs like those of the packages. `release` compiles them in half the time.
#   PROGRAMS    Directory of the prebuilt programs: target/release, the default, or target/production.
#
# scripts/release builds the published images with this file. Podman and buildah keep the health check only with `--format docker`.

ARG BASE_IMAGE=debian:13-slim
ARG BINARIES=build

FROM ${BASE_IMAGE} AS build
WORKDIR /src
# The toolchain and RocksDB change rarely, so they have layers of their own.
COPY rust-toolchain.toml Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY scripts scripts
RUN scripts/setup && apt-get install -y --no-install-recommends python3 && scripts/rocksdb
COPY . .
ARG PROFILE=production
RUN mkdir -p /out/bin /out/share/doc/ironhub \
    && bash -c '. scripts/env.sh && cargo build --locked --profile "$PROFILE" --workspace --bins \
        && deploy/release/third-party notices >/out/share/doc/ironhub/THIRD-PARTY-NOTICES.md' \
    && install --strip "target/$PROFILE/ironhub" "target/$PROFILE/ironhub-loadtest" /out/bin/ \
    && cp LICENSE /out/share/doc/ironhub/

FROM scratch AS prebuilt
ARG PROGRAMS=target/release
COPY ${PROGRAMS}/ironhub ${PROGRAMS}/ironhub-loadtest /out/bin/
# Also the notices, if the context is the folder of an archive.
COPY LICENSE *.md /out/share/doc/ironhub/

FROM ${BINARIES} AS binaries

FROM ${BASE_IMAGE}
LABEL org.opencontainers.image.title=Ironhub \
    org.opencontainers.image.description="An IoT hub that speaks the protocols of Azure IoT Hub" \
    org.opencontainers.image.source=https://github.com/ironhub/ironhub \
    org.opencontainers.image.licenses=Apache-2.0
RUN if ! dpkg --status ca-certificates libstdc++6 >/dev/null 2>&1; then \
        apt-get update -q && apt-get install -y --no-install-recommends ca-certificates libstdc++6; \
    fi \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt /var/cache/debconf /var/log/* \
    && install -d -o 1000 -g 1000 /var/lib/ironhub
COPY --from=binaries /out/ /usr/local/

# The data has a directory of its own in the volume, because a new file system contains `lost+found`.
ENV IRONHUB_DATA_DIR=/var/lib/ironhub/data
USER 1000:1000
WORKDIR /var/lib/ironhub
VOLUME /var/lib/ironhub
# MQTT, AMQP, HTTPS and Kafka for clients; 7400 for other nodes
EXPOSE 8883 5671 443 9093 7400
# Failed checks do not count during the start, in which a node may replay its log.
HEALTHCHECK --interval=5s --timeout=10s --start-period=5m CMD ["ironhub", "health"]
ENTRYPOINT ["ironhub"]
CMD ["serve"]
