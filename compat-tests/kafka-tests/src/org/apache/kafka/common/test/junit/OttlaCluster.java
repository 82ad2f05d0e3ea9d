package org.apache.kafka.common.test.junit;

import static org.mockito.ArgumentMatchers.any;
import static org.mockito.ArgumentMatchers.anyInt;
import static org.mockito.ArgumentMatchers.anyString;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;

import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kafka.network.SocketServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.FeatureUpdate.UpgradeType;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.TopicListing;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.server.fault.FaultHandlerException;

/**
 * Processes of Ottla, which Kafka's tests take for a cluster of their own. Some tests look at a broker's objects: those exist only as far as a client can know the
 * answers.
 */
class OttlaCluster implements ClusterInstance {
    private static final String HOST = "127.0.0.1";
    private static final String CLUSTER_ID = "5L6g3nShT-eMCtK--X8aaa";
    /** Outgoing connections have ports from here on. */
    private static final int FIRST_PORT_OF_CLIENTS = 32768;
    /** Those that tests set and Ottla has. */
    private static final Set<String> FEATURES = Set.of("group.version", "share.version", "streams.version");
    private static final Duration LONGEST_START = Duration.ofSeconds(60);

    private final ClusterConfig config;
    private final Map<Integer, Integer> ports = new TreeMap<>();
    private final Map<Integer, Integer> controllerPorts = new TreeMap<>();
    private final Map<Integer, Process> processes = new TreeMap<>();
    private final Map<Integer, KafkaBroker> brokers = new TreeMap<>();
    private Path folder;
    private Admin admin;
    private boolean started;
    private boolean stopped;

    OttlaCluster(ClusterConfig config) {
        this.config = config;
    }

    @Override
    public void start() {
        try {
            folder = Files.createTempDirectory("ottla-kafka-tests");
            for (int id = 0; id < config.numBrokers(); id++) {
                ports.put(id, freePort());
                controllerPorts.put(id, freePort());
            }
            for (int id : ports.keySet()) {
                startBroker(id);
                brokers.put(id, seenFromOutside(id));
            }
            admin = Admin.create(Map.of("bootstrap.servers", bootstrapServers()));
            waitForReadyBrokers();
            setFeatures();
            started = true;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        } catch (InterruptedException | ExecutionException error) {
            throw new IllegalStateException(error);
        }
    }

    private int freePort() throws IOException {
        while (true) {
            int port = ThreadLocalRandom.current().nextInt(20_000, FIRST_PORT_OF_CLIENTS);
            // No broker listens on these yet.
            if (ports.containsValue(port) || controllerPorts.containsValue(port)) {
                continue;
            }
            try (ServerSocket socket = new ServerSocket(port, 1, InetAddress.getByName(HOST))) {
                return socket.getLocalPort();
            } catch (java.net.BindException taken) {
                // Another one.
            }
        }
    }

    private Properties settings(int id) {
        Properties settings = new Properties();
        settings.put("node.id", String.valueOf(id));
        settings.put("process.roles", "broker,controller");
        settings.put("listeners", "PLAINTEXT://" + HOST + ":" + ports.get(id) + ",CONTROLLER://" + HOST + ":" + controllerPorts.get(id));
        settings.put("controller.listener.names", "CONTROLLER");
        Stream<String> voters = controllerPorts.entrySet().stream().map(voter -> voter.getKey() + "@" + HOST + ":" + voter.getValue());
        settings.put("controller.quorum.voters", voters.collect(Collectors.joining(",")));
        settings.put("log.dirs", folder.resolve("data-" + id).toString());
        settings.putAll(config.serverProperties());
        settings.putAll(config.perServerOverrideProperties().getOrDefault(id, Map.of()));
        return settings;
    }

    @Override
    public void startBroker(int id) {
        Properties settings = settings(id);
        // An internal class of Kafka.
        settings.remove("group.share.persister.class.name");
        Path file = folder.resolve("server-" + id + ".properties");
        try (OutputStream out = Files.newOutputStream(file)) {
            settings.store(out, null);
            ProcessBuilder command = new ProcessBuilder(System.getenv("OTTLA_BIN"), "serve", file.toString(), "--override", "metrics.address=");
            command.environment().put("CLUSTER_ID", CLUSTER_ID);
            command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(folder.resolve("log-" + id).toFile()));
            processes.put(id, command.start());
            if (started) {
                waitForReadyBrokers();
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Tests say which features a new cluster has. */
    private void setFeatures() throws ExecutionException, InterruptedException {
        for (var feature : config.features().entrySet()) {
            String name = feature.getKey().featureName();
            short level = feature.getValue();
            if (FEATURES.contains(name)) {
                FeatureUpdate update = new FeatureUpdate(level, level == 0 ? UpgradeType.SAFE_DOWNGRADE : UpgradeType.UPGRADE);
                admin.updateFeatures(Map.of(name, update), new UpdateFeaturesOptions()).all().get();
            }
        }
    }

    private KafkaBroker seenFromOutside(int id) {
        KafkaBroker broker = mock(KafkaBroker.class);
        KafkaConfig settings = KafkaConfig.fromProps(settings(id));
        when(broker.config()).thenReturn(settings);
        when(broker.boundPort(any())).thenReturn(ports.get(id));
        SocketServer sockets = mock(SocketServer.class);
        when(sockets.boundPort(any())).thenReturn(ports.get(id));
        when(broker.socketServer()).thenReturn(sockets);
        GroupCoordinator coordinator = mock(GroupCoordinator.class);
        when(coordinator.groupMetadataTopicConfigs()).thenReturn(Map.of("cleanup.policy", "compact"));
        when(broker.groupCoordinator()).thenReturn(coordinator);
        MetadataCache metadata = mock(MetadataCache.class);
        when(metadata.numPartitions(anyString())).thenAnswer(call -> topic(call.getArgument(0)).map(topic -> topic.partitions().size()));
        when(metadata.getLeaderAndIsr(anyString(), anyInt())).thenAnswer(call -> leader(call.getArgument(0), call.getArgument(1)));
        when(broker.metadataCache()).thenReturn(metadata);
        return broker;
    }

    private Optional<TopicDescription> topic(String name) throws InterruptedException {
        try {
            return Optional.of(admin.describeTopics(List.of(name)).allTopicNames().get().get(name));
        } catch (ExecutionException unknown) {
            return Optional.empty();
        }
    }

    private Optional<LeaderAndIsr> leader(String name, int partition) throws InterruptedException {
        Optional<Node> leader = topic(name).filter(topic -> partition < topic.partitions().size()).map(topic -> topic.partitions().get(partition).leader());
        return leader.map(node -> new LeaderAndIsr(node.id(), List.of(node.id())));
    }

    private Map<String, Uuid> topicIds() throws ExecutionException, InterruptedException {
        var topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).listings().get();
        return topics.stream().collect(Collectors.toMap(TopicListing::name, TopicListing::topicId));
    }

    /** Tests ask one controller for topic ids. They do nothing with all controllers, because the map looks empty. */
    @Override
    public Map<Integer, ControllerServer> controllers() {
        Controller controller = mock(Controller.class);
        when(controller.findAllTopicIds(any())).thenAnswer(call -> CompletableFuture.completedFuture(topicIds()));
        when(controller.findTopicIds(any(), any())).thenAnswer(call -> {
            Map<String, ResultOrError<Uuid>> found = new HashMap<>();
            topicIds().forEach((name, id) -> found.put(name, ResultOrError.of(id)));
            return CompletableFuture.completedFuture(found);
        });
        ControllerServer server = mock(ControllerServer.class);
        when(server.controller()).thenReturn(controller);
        return new HashMap<>() {
            @Override
            public ControllerServer get(Object id) {
                return server;
            }
        };
    }

    @Override
    public void waitForReadyBrokers() throws InterruptedException {
        long end = System.nanoTime() + LONGEST_START.toNanos();
        while (System.nanoTime() < end) {
            try {
                if (admin.describeCluster().nodes().get().size() == config.numBrokers()) {
                    return;
                }
            } catch (ExecutionException notYet) {
                // Asks again.
            }
            Thread.sleep(20);
        }
        throw new IllegalStateException("the cluster does not answer; its logs are in " + folder);
    }

    @Override
    public void shutdownBroker(int id) {
        Process process = processes.get(id);
        process.destroy();
        waitFor(process);
    }

    /** Not with `onExit`: on a machine with few cores it starts a thread, which Kafka's tests may report as a leak. */
    private static void waitFor(Process process) {
        try {
            process.waitFor();
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(interrupted);
        }
    }

    @Override
    public void restartBroker(int id, Map<String, Object> settings) {
        throw new UnsupportedOperationException("new settings");
    }

    @Override
    public void restartBrokersWithSwappedClientListenerPorts(int one, int other) {
        throw new UnsupportedOperationException("other ports");
    }

    @Override
    public void stop() {
        close(true);
    }

    /** The files of a failed test stay. */
    void close(boolean deletesFiles) {
        if (stopped || folder == null) {
            return;
        }
        stopped = true;
        if (admin != null) {
            admin.close(Duration.ofSeconds(1));
        }
        processes.values().forEach(Process::destroyForcibly);
        processes.values().forEach(process -> waitFor(process));
        if (!deletesFiles) {
            System.err.println("the files of the failed test are in " + folder);
            return;
        }
        try (Stream<Path> files = Files.walk(folder)) {
            files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    @Override
    public String bootstrapServers() {
        return ports.values().stream().map(port -> HOST + ":" + port).collect(Collectors.joining(","));
    }

    @Override
    public String bootstrapControllers() {
        return controllerPorts.values().stream().map(port -> HOST + ":" + port).collect(Collectors.joining(","));
    }

    @Override
    public List<Integer> brokerBoundPorts() {
        return List.copyOf(ports.values());
    }

    @Override
    public Map<Integer, KafkaBroker> brokers() {
        return brokers;
    }

    @Override
    public Set<Integer> controllerIds() {
        return controllerPorts.keySet();
    }

    @Override
    public Type type() {
        return Type.KRAFT;
    }

    @Override
    public ClusterConfig config() {
        return config;
    }

    @Override
    public ListenerName clientListener() {
        return ListenerName.normalised("PLAINTEXT");
    }

    @Override
    public ListenerName controllerListenerName() {
        return ListenerName.normalised("CONTROLLER");
    }

    @Override
    public String clusterId() {
        return CLUSTER_ID;
    }

    @Override
    public Map<String, Object> setClientSslConfig(Map<String, Object> settings) {
        return settings;
    }

    @Override
    public Optional<FaultHandlerException> firstFatalException() {
        return Optional.empty();
    }

    @Override
    public Optional<FaultHandlerException> firstNonFatalException() {
        return Optional.empty();
    }

    @Override
    public boolean started() {
        return started;
    }

    @Override
    public boolean stopped() {
        return stopped;
    }
}
