# What real files have: leftover variables, own files, and the commands of other images. Only the two of Redpanda share a cluster.
services:
  zookeeper:
    image: wurstmeister/zookeeper

  leftover:
    image: confluentinc/cp-kafka:6.2.0
    command: [bash, -c, "touch /var/lib/kafka/data/my-id && exec ottla container start"]
    environment:
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181/leftover
      KAFKA_ADVERTISED_HOST_NAME: leftover
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://leftover:9092
    volumes: ["leftover:/var/lib/kafka/data"]

  hintless:
    image: wurstmeister/kafka
    environment:
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181/hintless
      KAFKA_LISTENERS: PLAINTEXT://:9092
    volumes: ["hintless:/kafka"]

  registry:
    image: confluentinc/cp-schema-registry:6.0.0
    environment:
      SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL: zookeeper:2181/leftover

  # As Bitnami's Helm chart starts it.
  closed:
    image: bitnami/kafka:4.0
    user: "1001:0"
    read_only: true
    tmpfs: [/tmp, "/bitnami/kafka:mode=1777"]
    volumes: ["./config/closed.properties:/opt/bitnami/kafka/config/server.properties:ro"]

  redpanda:
    image: redpandadata/redpanda
    command:
      - redpanda start
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr=internal://redpanda:9092,external://localhost:19092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081
      - --advertise-rpc-addr redpanda:33145
      - --smp 1
    volumes: ["redpanda:/var/lib/redpanda/data"]

  seeded:
    image: redpandadata/redpanda
    command: redpanda start --kafka-addr internal://0.0.0.0 --advertise-kafka-addr internal://seeded --advertise-rpc-addr seeded --seeds redpanda

  strimzi:
    image: quay.io/strimzi/kafka:0.39.0-kafka-3.6.1
    command: bin/kafka-server-start.sh config/server.properties --override listeners=PLAINTEXT://:9092 --override zookeeper.connect=zookeeper:2181/strimzi

  ubuntu:
    image: ubuntu/kafka
    command: /etc/kafka/server.properties --override advertised.listeners=PLAINTEXT://ubuntu:9092
    environment:
      ZOOKEEPER_HOST: zookeeper

volumes:
  leftover:
  hintless:
  redpanda:
