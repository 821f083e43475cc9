# One run on one machine: a coordinator, and a worker that uses all cores. Set the job's flags below.
#
#     export DPT_SECRET=$(openssl rand -hex 32)
#     export DPT_TOKEN=$(bin/dpt token generate)
#     docker compose -f deploy/docker-compose.yaml up --detach
#     bin/dpt wait --fetch result
#     docker compose -f deploy/docker-compose.yaml down     # Add --volumes to delete the run too.
#
# For your own data, add a volume such as ./data:/data:ro to the coordinator.
name: dpt
services:
  coordinator:
    image: dpt:0.14.0
    build:
      context: ..
      dockerfile: deploy/image/Dockerfile
      target: cpu
    entrypoint:
      - dpt-coord
      - --stay
      - --listen=0.0.0.0:7070
      - --out=/var/lib/dpt/run
      - --http=0.0.0.0:9090
      - --http-plain
    # These flags of the job train the embedded toy model.
    command:
      - --task=cb
      - --steps=20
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
    image: dpt:0.14.0
    # The coordinator's service builds the image.
    pull_policy: never
    depends_on: [coordinator]
    entrypoint: [dpt-worker]
    command:
      - --coord=coordinator:7070
      - --wait-timeout=5m
    environment:
      DPT_TOKEN: *token
    read_only: true
    tmpfs: [/tmp]
    restart: on-failure:3
volumes:
  state: {}
