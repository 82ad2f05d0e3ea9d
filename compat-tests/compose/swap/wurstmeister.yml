# The volume has no name and belongs to root. ZooKeeper gives the broker its id, and no variable tells the image.
services:
  zookeeper:
    image: ottla-test/wurstmeister/zookeeper

  kafka:
    image: ottla-test/wurstmeister/kafka
    depends_on:
      - zookeeper
    ports:
      - "9092:9092"
    environment:
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS: 120000
      KAFKA_LISTENERS: PLAINTEXT://:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
    # docker-compose 1 does not see the volumes that an image of BuildKit declares.
    volumes:
      - /kafka
