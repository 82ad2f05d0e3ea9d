# Apache Kafka with the user and the folders of one of its images. The test puts the rest next to this file.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends openjdk-17-jre-headless && rm -rf /var/lib/apt/lists/*
COPY jars /jars
COPY start report-errors.sh /
ARG OWNER
ARG VOLUME
ARG DATA
RUN install --directory --owner "${OWNER%:*}" --group "${OWNER#*:}" "$VOLUME" "${DATA%/*HOSTNAME}"
ENV DATA=$DATA
VOLUME $VOLUME
USER $OWNER
CMD ["/start"]
