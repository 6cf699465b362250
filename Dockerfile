# truemirror in a container:
#
#   docker build -t truemirror .
#   docker run -v $PWD/truemirror:/etc/truemirror:ro truemirror                    runs the daemon
#   docker run -e TRUEMIRROR_SITE=west ...                                           with the file of a pair
#   docker run --read-only --cap-drop ALL --security-opt no-new-privileges ...     with minimal privileges
#   docker run -v $PWD/truemirror:/etc/truemirror:ro truemirror verify             runs another command
#
# More: docs/guide/install.md#container. The base images have full versions and no digests, so that tests/repository/packaging/dockerfile.rs can check this file
# without a registry. They name their registry, because buildah and podman have no default.

FROM docker.io/library/rust:1.95.0-bookworm AS build
WORKDIR /build
# Without rust-toolchain.toml: the image has the compiler, and the file would install formatter and linter.
COPY Cargo.toml Cargo.lock ./
COPY src ./src
COPY deploy/licenses ./deploy/licenses
# For the first line of the log, because the build context has no .git: --build-arg TRUEMIRROR_COMMIT=$(git rev-parse HEAD)
ARG TRUEMIRROR_COMMIT
RUN cargo build --locked --profile dist --bin truemirror
RUN deploy/licenses > LICENSES-third-party.txt

FROM docker.io/library/debian:12-slim
# The base image is rebuilt less often than Debian publishes security updates.
RUN apt-get update && apt-get upgrade --yes --no-install-recommends && rm -rf /var/lib/apt/lists/*
COPY LICENSE /usr/share/doc/truemirror/LICENSE
# The manual, at the same path as in the Debian package.
COPY README.md CHANGELOG.md SECURITY.md /usr/share/truemirror/
COPY docs /usr/share/truemirror/docs
COPY --from=build /build/target/dist/truemirror /usr/local/bin/truemirror
COPY --from=build /build/LICENSES-third-party.txt /usr/share/doc/truemirror/LICENSES-third-party.txt
# The public authorities, for clusters without ca_file.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A number: Kubernetes cannot tell from a name that the user is not root.
USER 65532:65532
EXPOSE 9495
# The image has no HTTP client, so bash sends the request, to the default of http.bind.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s --retries=3 \
  CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9495 && printf 'GET /livez HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q '^HTTP/1.[01] 200 ' <&3"]
ENTRYPOINT ["/usr/local/bin/truemirror"]
CMD ["run"]
