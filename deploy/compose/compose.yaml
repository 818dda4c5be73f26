# A cluster of three nodes without security, so it publishes no port; see docs/install.md.
# Other services connect to highwater-1:9092,highwater-2:9092,highwater-3:9092.
x-node: &node
  image: highwater:0.4.0
  environment:
    HIGHWATER_CLUSTER_NAME: compose
    HIGHWATER_SEEDS: highwater-1,highwater-2,highwater-3
    HIGHWATER_CORES: "1"
    HIGHWATER_PIN_CORES: "false"
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # For io_uring and the watchdog:
    # - seccomp=seccomp.json
  mem_limit: 1g
  restart: unless-stopped
  stop_grace_period: 5m
  healthcheck:
    test: [CMD, highwater, cluster, describe]
    interval: 5s
    start_period: 1h

services:
  highwater-1:
    <<: *node
    volumes: ["data-1:/var/lib/highwater"]
    # For the console at http://localhost:9644/. Without 127.0.0.1, Docker publishes it to all machines.
    # ports: ["127.0.0.1:9644:9644"]
  highwater-2:
    <<: *node
    volumes: ["data-2:/var/lib/highwater"]
  highwater-3:
    <<: *node
    volumes: ["data-3:/var/lib/highwater"]

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
