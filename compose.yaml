# Three members on one machine: run `docker compose up` and connect to localhost:2379. The variable IMAGE
# selects the image, which is built if it is missing.
# A member that loses its volume is repaired: see docs/reference/autopilot.md.
x-member: &member
  image: ${IMAGE:-keel}
  restart: unless-stopped
  command:
    - /usr/local/bin/etcd
    - --data-dir=/etcd-data
    - --listen-client-urls=http://0.0.0.0:2379
    - --listen-peer-urls=http://0.0.0.0:2380
    - --autopilot-peers=http://etcd1:2380,http://etcd2:2380,http://etcd3:2380
    - --log-level=warn

services:
  etcd1:
    <<: *member
    build: {context: ., target: runtime}
    environment:
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
    volumes: ["etcd1:/etcd-data"]
    # The members have no password, so other machines must not reach them.
    ports: ["127.0.0.1:2379:2379"]
  etcd2:
    <<: *member
    environment:
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
    volumes: ["etcd2:/etcd-data"]
  etcd3:
    <<: *member
    environment:
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
    volumes: ["etcd3:/etcd-data"]

volumes:
  etcd1:
  etcd2:
  etcd3:
