# A broker that keeps its records in a bucket of MinIO, and at most 1 GB on its own disk. See docs/bucket.md.
# After `docker compose -f bucket.yaml up -d`, it has the addresses of broker.yaml.
# MinIO publishes no port. Set MINIO_PASSWORD for anything but a trial, and MINIO_IMAGE for another image.
services:
  ottla:
    extends: {file: broker.yaml, service: ottla}
    environment:
      KAFKA_OTTLA_BUCKET_URL: s3://records/ottla
      KAFKA_OTTLA_BUCKET_ENDPOINT: http://minio:9000
      KAFKA_OTTLA_DISK_BUDGET_BYTES: "1000000000"
      AWS_ACCESS_KEY_ID: ottla
      AWS_SECRET_ACCESS_KEY: ${MINIO_PASSWORD:-ottla-secret}
    depends_on:
      minio: {condition: service_healthy}

  minio:
    image: ${MINIO_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}
    # A folder is a bucket.
    entrypoint: ["sh", "-c", "mkdir -p /data/records && exec minio server /data"]
    environment:
      MINIO_ROOT_USER: ottla
      MINIO_ROOT_PASSWORD: ${MINIO_PASSWORD:-ottla-secret}
      MINIO_UPDATE: "off"
    volumes:
      - bucket:/data
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9000; printf 'GET /minio/health/cluster HTTP/1.0\\r\\nHost: minio\\r\\n\\r\\n' >&3; read -r _ status _ <&3; [ $$status = 200 ]"]
      interval: 2s
      timeout: 2s
      retries: 60

volumes:
  data:
  bucket:
