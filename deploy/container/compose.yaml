# Three nodes on one machine. See docs/operate/containers.md.
name: conclave

x-node: &node
  image: ${CONCLAVE_IMAGE:-localhost/conclave:dev}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {memlock: -1}
  stop_grace_period: 30s

services:
  n1:
    <<: *node
    environment: {CONCLAVE_NODE_ID: n1, CONCLAVE_ADVERTISE: n1}
    ports: ["127.0.0.1:8200:8200", "127.0.0.1:8210:8210"]
    volumes: ["n1:/var/lib"]
  n2:
    <<: *node
    environment: {CONCLAVE_NODE_ID: n2, CONCLAVE_ADVERTISE: n2}
    ports: ["127.0.0.1:8220:8200", "127.0.0.1:8230:8210"]
    volumes: ["n2:/var/lib"]
  n3:
    <<: *node
    environment: {CONCLAVE_NODE_ID: n3, CONCLAVE_ADVERTISE: n3}
    ports: ["127.0.0.1:8240:8200", "127.0.0.1:8250:8210"]
    volumes: ["n3:/var/lib"]

volumes:
  n1:
  n2:
  n3:
