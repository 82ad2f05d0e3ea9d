# A cluster that grows and shrinks. Other services of the file use ottla:9092.
#   docker compose -f scale.yaml up -d --scale ottla=5            New nodes get their share of the partitions.
#   docker compose -f scale.yaml exec ottla ottla nodes resize 3 --wait
#   docker compose -f scale.yaml up -d --scale ottla=3            Only after `resize` has emptied the last two.
# To grow again, `resize 5` takes them back. Give every `up` the number: without it, Compose leaves one container.
services:
  ottla:
    image: ottla
    build: ../..
    # A container's host name changes when Compose recreates it. Its name in Docker's DNS stays, and ends with its number.
    command:
      - bash
      - -ec
      - |
        read -r address _ < <(hostname -I)
        read -r _ name _ < <(getent --service dns hosts "$$address") || true
        if ! [[ "$${name%%.*}" =~ ^(.*[-_])([0-9]+)$$ ]]; then
          echo "DNS gives this container no name with a number: '$$name'" >&2
          exit 1
        fi
        prefix="$${BASH_REMATCH[1]}"
        number="$${BASH_REMATCH[2]}"

        # The folders of other nodes show that there is a cluster, also while they are down.
        cd /var/lib/kafka/data
        others=""
        for folder in [0-9]*; do
          if [ "$$folder" != "$$number" ] && [ -e "$$folder/meta.properties" ]; then
            others+=",$$prefix$$folder:9092"
          fi
        done

        if [ "$$number" -gt 1 ]; then
          role=(--join "$${prefix}1:9092$$others")
        elif [ -e 1/meta.properties ] || [ -z "$$others" ]; then
          role=(--cluster)
        else
          echo "Node 1 has lost its folder, and waits for the others. If it was the only voter, restore its backup." >&2
          echo "To delete all records and begin a new cluster: docker compose down --volumes" >&2
          role=(--join "$${others#,}")
        fi
        exec ottla serve "$${role[@]}" --override "node.id=$$number" --override "log.dirs=/var/lib/kafka/data/$$number" \
          --override "advertised.listeners=PLAINTEXT://$$prefix$$number:9092,CONTROLLER://$$prefix$$number:9093"
    # One folder for each node. Volumes without a name would not be found again after `docker compose down`.
    volumes: ["nodes:/var/lib/kafka/data"]
    stop_grace_period: 30s
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "curl", "--fail", "--silent", "http://127.0.0.1:9404/ready"]
      interval: 5s
      timeout: 5s
      retries: 6

volumes:
  nodes:
