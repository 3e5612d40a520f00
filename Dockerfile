# Builds three images with one static program each. The targets are operator, agent and cli:
#
#   docker build --target agent --platform linux/amd64 --tag sluice-agent .
#
# docs/install/building.md describes the build arguments.

ARG BASE=docker.io/library/debian:13-slim
ARG RUST=docker.io/library/rust:1.100-slim
ARG MICROMAMBA=docker.io/mambaorg/micromamba:2.9.0
# A directory with the output of `make static`. If it is set, nothing is pulled or compiled.
ARG BIN=

FROM --platform=$BUILDPLATFORM ${RUST} AS rust
FROM --platform=$BUILDPLATFORM ${MICROMAMBA} AS micromamba

# The build tools without the sources. The dev container uses this stage too.
FROM --platform=$BUILDPLATFORM ${BASE} AS builder
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates gcc git libc6-dev make rsync \
 && rm -rf /var/lib/apt/lists/*
COPY --from=micromamba /bin/micromamba /usr/local/bin/
COPY --from=rust /usr/local/rustup /usr/local/rustup
COPY --from=rust /usr/local/cargo/bin /usr/local/bin
ENV RUSTUP_HOME=/usr/local/rustup SLUICE_CACHE=/var/cache/sluice
COPY packaging/toolchain.sh /tmp/
ARG LIBPCAP_URL=
RUN /tmp/toolchain.sh install \
 && micromamba clean --force-pkgs-dirs --yes \
 && rm -rf /tmp/toolchain.sh /root/.cargo

# Runs on the build machine's architecture, and cross-compiles for another.
FROM --platform=$BUILDPLATFORM builder AS output
ARG TARGETARCH
RUN [ "$TARGETARCH" = "$(dpkg --print-architecture)" ] \
 || { apt-get update && apt-get install --yes --no-install-recommends "crossbuild-essential-$TARGETARCH"; }
COPY . /source
ARG PROFILE=release
# Cargo compares modification times, so rsync rewrites exactly the files whose contents differ from the cached ones.
RUN --mount=type=cache,id=sluice-build,target=/build,sharing=locked \
    rsync --recursive --links --perms --checksum --delete --exclude=/target /source/ /build/sluice \
 && cd /build/sluice \
 && CARGO_HOME=/build/cargo packaging/cross/env.sh "$TARGETARCH" make static PROFILE="$PROFILE" STRIP_TO=/programs

FROM scratch AS output-prebuilt
ARG BIN
COPY --chmod=755 ${BIN}/ /programs/

FROM output${BIN:+-prebuilt} AS programs

# `make image` packs the stages below without an engine. Its script, e2e/cluster/images.py, supports only FROM scratch, LABEL,
# COPY, ENV, USER and the exec form of ENTRYPOINT.
#
# The licence labels cover Sluice's own code. /licenses/NOTICES.txt also covers the libraries.

FROM scratch AS operator
LABEL org.opencontainers.image.title="sluice-operator" org.opencontainers.image.licenses="Apache-2.0"
COPY --from=programs /programs/sluice-operator /sluice-operator
COPY --from=programs /programs/NOTICES.txt /licenses/NOTICES.txt
USER 65532:65532
ENTRYPOINT ["/sluice-operator"]

# No USER: capabilities reach a process of another user only through file capabilities, which images lose.
FROM scratch AS agent
LABEL org.opencontainers.image.title="sluice-agent" org.opencontainers.image.licenses="Apache-2.0 AND (MIT OR GPL-2.0-only)"
COPY --from=programs /programs/sluice-agent /sluice-agent
COPY --from=programs /programs/NOTICES.txt /licenses/NOTICES.txt
# Messages tell users to run `sluice-agent pause`, which must work with kubectl exec.
ENV PATH=/
ENTRYPOINT ["/sluice-agent"]

FROM scratch AS cli
LABEL org.opencontainers.image.title="kubectl-sluice" org.opencontainers.image.licenses="Apache-2.0 AND (MIT OR GPL-2.0-only)"
COPY --from=programs /programs/kubectl-sluice /kubectl-sluice
COPY --from=programs /programs/NOTICES.txt /licenses/NOTICES.txt
USER 65532:65532
ENTRYPOINT ["/kubectl-sluice"]
