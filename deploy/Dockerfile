# The images of both programs, for building with a container engine. deploy/release.sh needs none. From the repository's root:
#   docker build -f deploy/Dockerfile --target agent         -t evenkeel-agent:0.5.0 .
#   docker build -f deploy/Dockerfile --target control-plane -t evenkeel-control-plane:0.5.0 .

FROM rust:1.100.1-bookworm AS build
# The cryptography library is C.
RUN apt-get update \
    && apt-get install -y --no-install-recommends cmake \
    && rm -rf /var/lib/apt/lists/*
# The toolchain of this image is the pinned one; what the pin adds to it is for checks.
ENV RUSTUP_TOOLCHAIN=1.100.1
# .cargo/config.toml leaves a source of entropy out of other builds.
ENV AWS_LC_SYS_NO_JITTER_ENTROPY=0
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bin evenkeel-agent --bin evenkeel-control-plane && mkdir /data

# glibc, libgcc and certificates of the same Debian, a user that is not root, and no shell.
FROM gcr.io/distroless/cc-debian12:nonroot AS base
USER 65532:65532

FROM base AS agent
COPY --from=build /src/target/release/evenkeel-agent /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/evenkeel-agent"]

FROM base AS control-plane
# A new volume takes its owner from this directory.
COPY --from=build --chown=65532:65532 /data /var/lib/evenkeel
COPY --from=build /src/target/release/evenkeel-control-plane /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/evenkeel-control-plane"]
