# One node for development. Other containers find it at hutong:19092, programs on the host at
# localhost:9092. Neither needs a login.
services:
  hutong:
    image: localhost/hutong
    command:
      - serve
      - --insecure
      - --shards=2
      - --no-pin
      - --listeners=INSIDE://0.0.0.0:19092,OUTSIDE://0.0.0.0:9092
      - --advertised-listeners=INSIDE://hutong:19092,OUTSIDE://localhost:9092
      - --listener-security-protocol-map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
    ports:
      # One port for each shard, for this host only.
      - 127.0.0.1:9092-9093:9092-9093
    security_opt:
      # The default profile forbids io_uring.
      - seccomp=unconfined
    volumes:
      - data:/var/lib/hutong
    healthcheck:
      test: [CMD, hutong, topic, list, --bootstrap=hutong:19092]
      interval: 5s

  # A client inside the network. Put your application in its place.
  client:
    image: localhost/hutong
    command: [cluster, status, --bootstrap=hutong:19092]
    depends_on:
      hutong:
        condition: service_healthy

volumes:
  data:
