# Three servers on one machine, for development. For the commands, see docs/containers.md.
# The cluster tolerates the loss of one container or volume, but not of the machine.
name: raftmap

# server-1 builds the image for all services: concurrent builds of one tag can fail. No registry has it.
x-image: &image
  image: raftmap
  pull_policy: never

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-server: &server
  <<: [*image, *confined]
  depends_on:
    setup:
      condition: service_completed_successfully
  tmpfs: [/tmp]
  # Time to transfer leadership and finish requests (--shutdown-timeout-ms, 10 s).
  stop_grace_period: 30s
  # Docker waits longer before each restart, up to a minute.
  # It does not start the servers after a reboot: run `docker compose up --detach`.
  restart: on-failure
  # Healthy if the server knows a leader. The image has no HTTP client, so bash sends the request.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7002 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3 | grep -q ' 200 '
    interval: 5s
    timeout: 3s
    retries: 3
    # A server reads its log before it responds.
    start_period: 60s

services:
  # Creates missing certificates and data directories. Runs before the servers start.
  setup:
    <<: [*image, *confined]
    user: "0:0"
    environment:
      # To replace a server that lost its volume, change its ID: see docs/containers.md.
      # After `down --volumes`, a new cluster also starts with the IDs in deploy/.env.
      RAFTMAP_IDS: ${RAFTMAP_IDS:-1 2 3}
      # If it is empty, the previous password stays. The first one is then random.
      RAFTMAP_REDIS_PASSWORD: ${RAFTMAP_REDIS_PASSWORD:-}
    # To give each server ownership of its files.
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    entrypoint: [bash, /setup.sh, /setup]
    tmpfs: [/data]
    volumes:
      - ./compose-setup.sh:/setup.sh:ro
      - authority:/setup/authority
      - clients:/setup/clients
      - server-1:/setup/server-1
      - server-2:/setup/server-2
      - server-3:/setup/server-3

  # Each server has its own client port, so that clients on this machine reach it at the address from compose-setup.sh.
  # The same holds for its Redis port. For Sentinel clients in other containers, set REDIS_HOST_1=server-1, and so on.
  server-1:
    <<: *server
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: >-
      serve --data /data/node --certs /data/certs --client-listen 0.0.0.0:7100 --peer-listen 0.0.0.0:7001 --metrics-listen 0.0.0.0:7002
      --redis-listen 0.0.0.0:7179 --redis-advertise ${REDIS_HOST_1:-127.0.0.1}:7179 --redis-plaintext --redis-password-file /data/redis-password
    volumes: ["server-1:/data"]
    ports: ["127.0.0.1:7100:7100", "127.0.0.1:7179:7179"]
  server-2:
    <<: *server
    command: >-
      serve --data /data/node --certs /data/certs --client-listen 0.0.0.0:7200 --peer-listen 0.0.0.0:7001 --metrics-listen 0.0.0.0:7002
      --redis-listen 0.0.0.0:7279 --redis-advertise ${REDIS_HOST_2:-127.0.0.1}:7279 --redis-plaintext --redis-password-file /data/redis-password
    volumes: ["server-2:/data"]
    ports: ["127.0.0.1:7200:7200", "127.0.0.1:7279:7279"]
  server-3:
    <<: *server
    command: >-
      serve --data /data/node --certs /data/certs --client-listen 0.0.0.0:7300 --peer-listen 0.0.0.0:7001 --metrics-listen 0.0.0.0:7002
      --redis-listen 0.0.0.0:7379 --redis-advertise ${REDIS_HOST_3:-127.0.0.1}:7379 --redis-plaintext --redis-password-file /data/redis-password
    volumes: ["server-3:/data"]
    ports: ["127.0.0.1:7300:7300", "127.0.0.1:7379:7379"]

  # Runs a command: docker compose -f deploy/compose.yaml run --rm cli status
  cli:
    <<: [*image, *confined]
    profiles: [cli]
    # By name, not through the published ports: with Docker Desktop, a container's host is a virtual machine.
    environment:
      RAFTMAP_ENDPOINTS: server-1:7100,server-2:7200,server-3:7300
      RAFTMAP_CERTS: /clients
      RAFTMAP_AS: admin
    tmpfs: [/data, /tmp]
    volumes: ["clients:/clients:ro"]

volumes:
  # The CA key, and a marker for each initialized server. No server mounts it.
  authority:
  clients:
  server-1:
  server-2:
  server-3:
