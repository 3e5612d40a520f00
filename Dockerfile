# Three images with one static program each. `make static` builds the programs, and a container engine packs them:
#
#   docker build --target agent --tag sluice-agent .
#
# On arm64, add --build-arg BIN=target/aarch64-unknown-linux-gnu/release. .dockerignore admits only these two directories.
#
# `make image` packs the same stages without an engine. Its script, e2e/cluster/images.py, supports only FROM scratch, ARG, LABEL,
# COPY, ENV, USER and the exec form of ENTRYPOINT.
#
# The licence labels cover Sluice's own code. /licenses/NOTICES.txt also covers the libraries.

FROM scratch AS operator
ARG BIN=target/x86_64-unknown-linux-gnu/release
LABEL org.opencontainers.image.title="sluice-operator" org.opencontainers.image.licenses="Apache-2.0"
COPY ${BIN}/sluice-operator /sluice-operator
COPY ${BIN}/NOTICES.txt /licenses/NOTICES.txt
USER 65532:65532
ENTRYPOINT ["/sluice-operator"]

# No USER: capabilities reach a process of another user only through file capabilities, which images lose.
FROM scratch AS agent
ARG BIN=target/x86_64-unknown-linux-gnu/release
LABEL org.opencontainers.image.title="sluice-agent" org.opencontainers.image.licenses="Apache-2.0 AND (MIT OR GPL-2.0-only)"
COPY ${BIN}/sluice-agent /sluice-agent
COPY ${BIN}/NOTICES.txt /licenses/NOTICES.txt
# Messages tell users to run `sluice-agent pause`, which must work with kubectl exec.
ENV PATH=/
ENTRYPOINT ["/sluice-agent"]

FROM scratch AS cli
ARG BIN=target/x86_64-unknown-linux-gnu/release
LABEL org.opencontainers.image.title="kubectl-sluice" org.opencontainers.image.licenses="Apache-2.0 AND (MIT OR GPL-2.0-only)"
COPY ${BIN}/kubectl-sluice /kubectl-sluice
COPY ${BIN}/NOTICES.txt /licenses/NOTICES.txt
USER 65532:65532
ENTRYPOINT ["/kubectl-sluice"]
