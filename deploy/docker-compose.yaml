# A queue on one machine: a coordinator and two workers.
#
#     docker compose -f deploy/docker-compose.yaml up --scale worker=2
#     bin/dpt submit --name cb-1 --task cb --steps 60 --eval-every 20 --max-target-length 8
#     bin/dpt status        # or http://localhost:9090
name: dpt
services:
  coordinator:
    image: dpt:cpu
    build:
      context: ..
      dockerfile: deploy/image/Dockerfile
      target: cpu
    command:
      - dpt-coord
      - --insecure
      - --serve
      - --listen=0.0.0.0:7070
      - --nodes=2
      - --min-nodes=1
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
    image: dpt:cpu
    command:
      - dpt-worker
      - --insecure
      - --coord=coordinator:7070
    read_only: true
    tmpfs: [/tmp]
    restart: unless-stopped
volumes:
  state: {}
