# A cluster of three nodes with TLS, logins and ACLs. The first command needs root:
#
#   install -d -o 65532 -m 700 secure
#   export COMPOSE_FILE=compose-secure.yaml
#   docker compose run --rm admin security init /secure --no-profile \
#     --node 1=highwater-1,localhost --node 2=highwater-2 --node 3=highwater-3
#   docker compose up --detach
#   docker compose run --rm admin cluster status
#
# Other services connect to highwater-1:9094,highwater-2:9094,highwater-3:9094 with SASL_SSL.
# The console is at https://localhost:9644/. secure/ca.pem is its CA, and secure/admin.kcat.conf
# has the password.
x-container: &container
  image: highwater:0.4.0
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # For io_uring and the watchdog:
    # - seccomp=seccomp.json
  mem_limit: 1g

x-node: &node
  <<: *container
  environment:
    HIGHWATER_CORES: "1"
    HIGHWATER_PIN_CORES: "false"
  restart: unless-stopped
  stop_grace_period: 5m

services:
  highwater-1:
    <<: *node
    volumes: ["data-1:/var/lib/highwater", "./secure/node-1:/etc/highwater:ro"]
    ports: ["127.0.0.1:9644:9644"]
  highwater-2:
    <<: *node
    volumes: ["data-2:/var/lib/highwater", "./secure/node-2:/etc/highwater:ro"]
  highwater-3:
    <<: *node
    volumes: ["data-3:/var/lib/highwater", "./secure/node-3:/etc/highwater:ro"]
  # Runs one command as the first user. `up` does not start it.
  admin:
    <<: *container
    profiles: [admin]
    environment:
      HIGHWATER_COMMAND_CONFIG: /secure/admin.properties
    volumes: ["./secure:/secure"]

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
