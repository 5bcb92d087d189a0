# An image with only the static command and its licences, for other images to copy from. In a clone:
#   scripts/release/dist.sh static
#   docker build --file bindings/cli/Dockerfile --tag localhost/fencelock dist
FROM scratch
ARG TARGETARCH
ADD fencelock-static-*-linux-${TARGETARCH}.tar.gz /
USER 65534:65534
ENTRYPOINT ["/fencelock"]
