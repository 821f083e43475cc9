# A queue on one machine: a coordinator, and a worker that uses all cores.
#
#     docker compose -f deploy/docker-compose.yaml up
#     export DPT_INSECURE=true    # This demo has no TLS, so every local user can connect.
#     bin/dpt submit --name cb-1 --task cb --steps 60 --eval-every 20 --max-target-length 8
#     bin/dpt status        # or http://localhost:9090
#
# A queue has no end, so its processes wait indefinitely and restart after every exit code.
name: dpt
services:
  coordinator:
    image: dpt:dev
    build:
      context: ..
      dockerfile: deploy/image/Dockerfile
      target: cpu
    entrypoint: [dpt-coord]
    command:
      - --insecure
      - --serve
      - --listen=0.0.0.0:7070
      - --out=/var/lib/dpt/runs
      - --data-dir=/var/lib/dpt/state
      - --data-root=/var/lib/dpt/data
      - --http=0.0.0.0:9090
    environment:
      HF_HOME: /var/lib/dpt/hub
    ports:
      - 127.0.0.1:7070:7070
      - 127.0.0.1:9090:9090
    volumes:
      - state:/var/lib/dpt
    read_only: true
    tmpfs: [/tmp]
    restart: unless-stopped
  worker:
    image: dpt:dev
    # The coordinator's service builds the image.
    pull_policy: never
    depends_on: [coordinator]
    entrypoint: [dpt-worker]
    command:
      - --insecure
      - --coord=coordinator:7070
    read_only: true
    tmpfs: [/tmp]
    restart: unless-stopped
volumes:
  state: {}
