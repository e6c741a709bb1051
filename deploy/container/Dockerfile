# Run from the repository root:
#   docker build -f deploy/container/Dockerfile --build-arg CORACLE_COMMIT=$(git rev-parse HEAD) -t coracle:0.1.8 .

# Rust on Alpine links statically.
FROM docker.io/library/rust:1.100-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /src
COPY . .
# The commit that `coracle --version` reports. The build context has no .git, so the default is "unknown".
ARG CORACLE_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --profile dist --locked \
    && install -D target/dist/coracle /image/usr/bin/coracle \
    && install -D -m 644 /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ca-certificates.crt \
    && install -D -m 644 LICENSE /image/usr/share/doc/coracle/LICENSE \
    && deploy/third-party-notices >/image/usr/share/doc/coracle/THIRD-PARTY-NOTICES \
    && mkdir -p /image/var/lib /empty

FROM scratch
LABEL org.opencontainers.image.title="coracle" org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /image /
# A new volume takes the owner of this directory.
COPY --from=build --chown=65532:65532 /empty /var/lib/coracle
USER 65532:65532
# The data is in a subdirectory of the volume, so that a restore can create a second one beside it.
# The token and secret files enable authentication only for a new cluster.
ENV PATH=/usr/bin \
    CORACLE_DATA=/var/lib/coracle/data \
    CORACLE_ADMIN_TOKEN_FILE=/var/lib/coracle/admin.token \
    CORACLE_DEFAULT_PEER_SECRET_FILE=/var/lib/coracle/peer.secret \
    CORACLE_LISTEN=0.0.0.0:7070 \
    CORACLE_PEER_LISTEN=0.0.0.0:7071 \
    CORACLE_METRICS_LISTEN=0.0.0.0:7072
VOLUME ["/var/lib/coracle"]
EXPOSE 7070 7071 7072
# The metrics port needs no client certificate.
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m --retries=3 \
    CMD ["coracle", "ready", "--url", "http://127.0.0.1:7072"]
ENTRYPOINT ["coracle"]
CMD ["serve"]
