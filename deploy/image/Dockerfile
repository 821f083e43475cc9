# syntax=docker/dockerfile:1
#
#     docker buildx build -f deploy/image/Dockerfile --platform linux/amd64,linux/arm64 -t dpt .
#     docker build -f deploy/image/Dockerfile --target gpu -t dpt-gpu .
#     docker run --rm --user "$(id -u)" --volume "$PWD:/work" dpt train --task cb --steps 60
#
# The targets are cpu, the default, and gpu for NVIDIA GPUs. The images contain only the program
# and its libraries, without a shell or package manager.
FROM golang:1.27-trixie AS source
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=""
ARG REVISION=""
ENV VERSION=$VERSION REVISION=$REVISION

FROM source AS cpu-files
RUN deploy/image/rootfs cpu /image

FROM source AS gpu-files
RUN apt-get update && apt-get install --yes --no-install-recommends python3-pip
RUN deploy/image/rootfs gpu /image

FROM scratch AS runtime
ARG VERSION=""
ARG REVISION=""
LABEL org.opencontainers.image.title="dpt" \
      org.opencontainers.image.description="Fault-tolerant distributed prompt tuning" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
ENV PATH=/usr/local/bin
USER 65532:65532
ENTRYPOINT ["dpt"]
CMD ["help"]

FROM runtime AS gpu
COPY --from=gpu-files /image /
WORKDIR /work
# The container runtime mounts nvidia-smi in one of the last two directories.
ENV PATH=/usr/local/bin:/usr/bin:/usr/local/nvidia/bin \
    LD_LIBRARY_PATH=/usr/local/lib:/usr/local/nvidia/lib64:/usr/lib64 \
    CUDA_MODULE_LOADING=LAZY \
    NVIDIA_VISIBLE_DEVICES=all NVIDIA_DRIVER_CAPABILITIES=compute,utility

FROM runtime AS cpu
COPY --from=cpu-files /image /
WORKDIR /work
