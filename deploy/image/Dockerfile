# syntax=docker/dockerfile:1
#
#     docker buildx build -f deploy/image/Dockerfile --platform linux/amd64,linux/arm64 -t dpt:cpu .
#
# The targets are cpu, the default, and gpu for NVIDIA GPUs. The images contain only the program
# and its libraries, without a shell or package manager.
FROM golang:1.26-bookworm AS source
RUN apt-get update && \
    apt-get install --yes --no-install-recommends python3-pip && \
    rm -rf /var/lib/apt/lists/*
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
RUN deploy/image/rootfs gpu /image

FROM scratch AS gpu
COPY --from=gpu-files /image /
ENV PATH=/usr/local/bin LD_LIBRARY_PATH=/usr/local/lib:/usr/local/nvidia/lib64:/usr/lib64 \
    CUDA_MODULE_LOADING=LAZY \
    NVIDIA_VISIBLE_DEVICES=all NVIDIA_DRIVER_CAPABILITIES=compute,utility
USER 65532:65532
CMD ["dpt", "help"]

FROM scratch AS cpu
COPY --from=cpu-files /image /
ENV PATH=/usr/local/bin
USER 65532:65532
CMD ["dpt", "help"]
