# A queue on one machine: a coordinator, and a worker that uses all cores.
#
#     export DPT_SECRET=$(openssl rand -hex 32)
#     export DPT_TOKEN=$(bin/dpt token generate)
#     docker compose -f deploy/docker-compose.yaml up --detach
#     bin/dpt submit --name cb-1 --task cb --steps 60 --eval-every 20 --max-target-length 8
#     bin/dpt status        # or bin/dpt dashboard
#
# Commands in another shell need the same variables. Starting with new values keeps the jobs.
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
      - --serve
      - --listen=0.0.0.0:7070
      - --out=/var/lib/dpt/runs
      - --data-dir=/var/lib/dpt/state
      - --data-root=/var/lib/dpt/data
      - --http=0.0.0.0:9090
      - --http-plain
    environment:
      DPT_SECRET: ${DPT_SECRET:?set it to the output of openssl rand -hex 32}
      DPT_TOKEN: &token ${DPT_TOKEN:?set it to the output of dpt token generate}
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
      - --coord=coordinator:7070
    environment:
      DPT_TOKEN: *token
    read_only: true
    tmpfs: [/tmp]
    restart: unless-stopped
volumes:
  state: {}
