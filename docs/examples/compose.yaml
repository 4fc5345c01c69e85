# One node for development. Other containers find it at hutong:19092, programs on the host at
# localhost:9092. The page is at http://localhost:9088, and records over HTTP at localhost:8082
# or hutong:8082. The schema registry has the port 8081 under both names. Nothing needs a login.
services:
  hutong:
    image: localhost/hutong
    command:
      - serve
      - --insecure
      - --page=0.0.0.0:9088
      - --http=0.0.0.0:8082
      - --registry=0.0.0.0:8081
      - --listeners=INSIDE://0.0.0.0:19092,OUTSIDE://0.0.0.0:9092
      - --advertised-listeners=INSIDE://hutong:19092,OUTSIDE://localhost:9092
      - --listener-security-protocol-map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
    ports:
      # For this host only.
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9088:9088
      - 127.0.0.1:8081:8081
      - 127.0.0.1:8082:8082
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
