# Three nodes on one machine, at localhost:7070, 7170 and 7270:
#
#   docker compose -f deploy/container/compose.yaml -p coracle up --build --wait
#   docker compose -p coracle cp n1:/etc/coracle/admin.token .
#
# The members advertise http://n1:7070 and so on. For clients on the host that follow the member list, such as Patroni,
# give each node CORACLE_ADVERTISE_URL with its published port, for example http://localhost:7170.

x-image: &image
  build:
    context: ../..
    dockerfile: deploy/container/Dockerfile
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  depends_on:
    secret: {condition: service_completed_successfully}
  restart: unless-stopped
  # Longer than the 10 s of --shutdown-grace.
  stop_grace_period: 15s

x-cluster: &cluster
  CORACLE_INITIAL_CLUSTER: n1=n1:7071,n2=n2:7071,n3=n3:7071
  CORACLE_JOIN: http://n1:7070,http://n2:7070,http://n3:7070
  CORACLE_AUTO_REPLACE: "true"
  # n1 generates it, and a node that has lost its volume joins with it.
  CORACLE_ADMIN_TOKEN_FILE: /etc/coracle/admin.token
  CORACLE_PEER_SECRET_FILE: /etc/coracle/peer.secret

services:
  # Generates the peer secret on the first start.
  secret:
    <<: *image
    command: [cert, secret, --keep, /var/lib/coracle/peer.secret]
    healthcheck: {disable: true}
    volumes: ["secret:/var/lib/coracle"]
  n1:
    <<: *node
    environment: {<<: *cluster, CORACLE_NAME: n1}
    ports: ["127.0.0.1:7070:7070"]
    volumes: ["n1:/var/lib/coracle", "secret:/etc/coracle"]
  n2:
    <<: *node
    environment: {<<: *cluster, CORACLE_NAME: n2}
    ports: ["127.0.0.1:7170:7070"]
    volumes: ["n2:/var/lib/coracle", "secret:/etc/coracle:ro"]
  n3:
    <<: *node
    environment: {<<: *cluster, CORACLE_NAME: n3}
    ports: ["127.0.0.1:7270:7070"]
    volumes: ["n3:/var/lib/coracle", "secret:/etc/coracle:ro"]

volumes:
  secret:
  n1:
  n2:
  n3:
