# A three-node mesh that tolerates the failure of any one node. Start it with: docker compose up --build
# The dashboards are at http://127.0.0.1:7421, 7422 and 7423. Get the token with: docker compose exec node-1 cat /data/carillon/TOKEN

x-node: &node
  build: .
  env_file: .env
  restart: unless-stopped
  # On shutdown, runs get 10 s to finish. The node then hands its tasks over to the other nodes.
  stop_grace_period: 30s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']

services:
  node-1:
    <<: *node
    hostname: node-1
    command: >-
      up --handlers=handlers.ts --http=0.0.0.0:7410 --monitor=0.0.0.0:7411 --listen=0.0.0.0:7400
      --join=node-1:7400 --join=node-2:7400 --join=node-3:7400 --expect=3
      --advertise=node-1:7400 --http-url=http://127.0.0.1:7421
    ports: ['127.0.0.1:7421:7410']
    volumes: ['data-1:/data']
  node-2:
    <<: *node
    hostname: node-2
    command: >-
      up --handlers=handlers.ts --http=0.0.0.0:7410 --monitor=0.0.0.0:7411 --listen=0.0.0.0:7400
      --join=node-1:7400 --join=node-2:7400 --join=node-3:7400 --expect=3
      --advertise=node-2:7400 --http-url=http://127.0.0.1:7422
    ports: ['127.0.0.1:7422:7410']
    volumes: ['data-2:/data']
  node-3:
    <<: *node
    hostname: node-3
    command: >-
      up --handlers=handlers.ts --http=0.0.0.0:7410 --monitor=0.0.0.0:7411 --listen=0.0.0.0:7400
      --join=node-1:7400 --join=node-2:7400 --join=node-3:7400 --expect=3
      --advertise=node-3:7400 --http-url=http://127.0.0.1:7423
    ports: ['127.0.0.1:7423:7410']
    volumes: ['data-3:/data']

volumes:
  data-1:
  data-2:
  data-3:
