//! Keys of listeners, connections, quotas and metrics. Names, types, defaults, limits and scopes are those of Kafka 4.4.

use crate::config::key::row::*;
use crate::config::key::{ConfigKey, keys};

pub(super) const NETWORK: &[ConfigKey] = keys! {
    "advertised.listeners", List, Null, FULL_LIST, High, ReadOnly, Works:
        "The addresses that clients are told to use. Without it, a listener on every address tells each client the address that it reached. \
         Can be changed on a running node that has no process.roles, as before KRaft.";
    "alter.log.dirs.replication.quota.window.num", Int, Is("11"), AtLeast(1.0), Low, ReadOnly, Moot:
        "Number of samples kept for the quota on moves between log directories.";
    "alter.log.dirs.replication.quota.window.size.seconds", Int, Is("1"), AtLeast(1.0), Low, ReadOnly, Moot:
        "Length of a sample for the quota on moves between log directories.";
    "client.quota.callback.class", Class, Null, Class { own: &[], instead: "Remove the key, and set quotas with kafka-configs" }, Low, ReadOnly, Guard:
        "A Java class that decides client quotas.";
    "connection.failed.authentication.delay.ms", Int, Is("100"), AtLeast(0.0), Low, ReadOnly, Works:
        "How long a connection stays open after a failed authentication.";
    "connections.max.idle.ms", Long, Is("600000"), Any, Medium, ReadOnly, Works:
        "Connections without traffic are closed after this time.";
    "connections.max.reauth.ms", Long, Is("0"), Any, Medium, ReadOnly, Works:
        "How long a SASL session lasts until the client has to authenticate again.";
    "controller.quota.window.num", Int, Is("11"), AtLeast(1.0), Low, ReadOnly, Works:
        "Number of samples kept for the quota on topic changes.";
    "controller.quota.window.size.seconds", Int, Is("1"), AtLeast(1.0), Low, ReadOnly, Works:
        "Length of a sample for the quota on topic changes.";
    "follower.replication.throttled.rate", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of bytes per second that throttled followers fetch.";
    "inter.broker.listener.name", String, Null, Any, Medium, ReadOnly, Works:
        "The listener that brokers use among themselves.";
    "kafka.metrics.polling.interval.secs", Int, Is("10"), AtLeast(1.0), Low, ReadOnly, Moot:
        "How often the classes of kafka.metrics.reporters are polled.";
    "kafka.metrics.reporters", List, Is(""), LIST, Low, ReadOnly, Moot:
        "Java classes that report Yammer metrics. Ottla serves Prometheus metrics at metrics.address.";
    "leader.replication.throttled.rate", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of bytes per second that leaders send to throttled followers.";
    "listener.security.protocol.map", String, Is("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), Any, Low, PerBroker, Works:
        "The security protocol of each listener name.";
    "listeners", List, Is("PLAINTEXT://:9092"), FULL_LIST, High, PerBroker, Works:
        "The addresses to listen on, as NAME://host:port. Without a host, it is every address of the machine.";
    "max.connection.creation.rate", Int, Is("2147483647"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of new connections per second. Others wait.";
    "max.connections", Int, Is("2147483647"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of connections of the broker. Others wait.";
    "max.connections.per.ip", Int, Is("2147483647"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of connections from one address.";
    "max.connections.per.ip.overrides", String, Is(""), Any, Medium, ClusterWide, Works:
        "Addresses with a limit of their own, as host:number.";
    "metric.reporters", List, Is("org.apache.kafka.common.metrics.JmxReporter"), LIST, Low, ClusterWide, Moot:
        "Java classes that report metrics. Ottla serves Prometheus metrics at metrics.address.";
    "metrics.num.samples", Int, Is("2"), AtLeast(1.0), Low, ReadOnly, Moot:
        "Number of samples that Kafka's metrics keep.";
    "metrics.recording.level", String, Is("INFO"), Any, Low, ReadOnly, Moot:
        "The level of detail of Kafka's metrics.";
    "metrics.sample.window.ms", Long, Is("30000"), AtLeast(1.0), Low, ReadOnly, Moot:
        "Length of a sample of Kafka's metrics.";
    "num.network.threads", Int, Is("3"), AtLeast(1.0), High, ClusterWide, Moot:
        "Threads for the network. Ottla has one pool of async workers.";
    "queued.max.request.bytes", Long, Is("-1"), Any, Medium, ReadOnly, Works:
        "Memory for all requests that are being read or answered. Other requests wait. Half of it is for requests above 1 MiB, and an eighth for the first requests of connections. -1: a share of the machine's memory.";
    "queued.max.requests", Int, Is("500"), AtLeast(1.0), High, ReadOnly, Moot:
        "How many requests may wait for a thread. Ottla limits the memory of requests instead of their number.";
    "quota.window.num", Int, Is("11"), AtLeast(1.0), Low, ReadOnly, Works:
        "Number of samples kept for quotas.";
    "quota.window.size.seconds", Int, Is("1"), AtLeast(1.0), Low, ReadOnly, Works:
        "Length of a sample for quotas.";
    "replica.alter.log.dirs.io.max.bytes.per.second", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum number of bytes per second for moves between log directories.";
    "replication.quota.window.num", Int, Is("11"), AtLeast(1.0), Low, ReadOnly, Works:
        "Number of samples kept for replication quotas.";
    "replication.quota.window.size.seconds", Int, Is("1"), AtLeast(1.0), Low, ReadOnly, Works:
        "Length of a sample for replication quotas.";
    "security.inter.broker.protocol", String, Is("PLAINTEXT"), OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), Medium, ReadOnly, Works:
        "The security protocol that brokers use among themselves, where inter.broker.listener.name is not set.";
    "socket.connection.setup.timeout.max.ms", Long, Is("30000"), Any, Medium, ReadOnly, Clustered:
        "The longest value that socket.connection.setup.timeout.ms can reach after failed connections.";
    "socket.connection.setup.timeout.ms", Long, Is("10000"), Any, Medium, ReadOnly, Clustered:
        "How long this node waits until a connection to another node is open.";
    "socket.listen.backlog.size", Int, Is("50"), AtLeast(1.0), Medium, ReadOnly, Works:
        "How many connections may wait to be accepted. Ottla uses at least 4096: a long queue costs nothing, but when it is full, clients lose a second.";
    "socket.receive.buffer.bytes", Int, Is("102400"), Any, High, ReadOnly, Works:
        "Receive buffer of a connection. If it is not set, or -1, the operating system adapts it to the connection, which is faster.";
    "socket.request.max.bytes", Int, Is("104857600"), AtLeast(1.0), High, ReadOnly, Works:
        "The maximum size of a request. It is never above a quarter of the memory that the broker may use. The connection of a client that sends a larger one is closed.";
    "socket.send.buffer.bytes", Int, Is("102400"), Any, High, ReadOnly, Works:
        "Send buffer of a connection. If it is not set, or -1, the operating system adapts it to the connection, which is faster.";
    "telemetry.max.bytes", Int, Is("1048576"), AtLeast(1.0), Low, ReadOnly, Works:
        "The maximum number of bytes of metrics that a client may push at once.";
};
