# confluentinc/cp-schema-registry beside a broker, with the usual health check and a start script of its own.
services:
  kafka:
    image: confluentinc/cp-kafka:7.8.0
    environment:
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:29092

  schema-registry:
    image: confluentinc/cp-schema-registry:7.8.0
    depends_on:
      - kafka
    command: bash -c "cub kafka-ready -b kafka:29092 1 60 && exec /etc/confluent/docker/run"
    environment:
      SCHEMA_REGISTRY_HOST_NAME: schema-registry
      SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS: kafka:29092
      SCHEMA_REGISTRY_LISTENERS: http://0.0.0.0:8085
    healthcheck:
      test: ["CMD", "curl", "-f", "http://localhost:8085/subjects"]
      interval: 1s
      timeout: 10s
      retries: 60
