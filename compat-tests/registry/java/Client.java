import java.util.List;
import java.util.Objects;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecordBuilder;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroDeserializationSchema;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroSerializationSchema;

/** Confluent's Java client, and Flink's Avro format on top of it. Its argument is the registry's address. */
public class Client {
    static final String ITEM = "{'type':'record','name':'Item','fields':[]}".replace('\'', '"');
    static final String ORDER = ("{'type':'record','name':'Order','fields':"
        + "[{'name':'item','type':['null','Item'],'default':null},{'name':'n','type':'%s'}]}").replace('\'', '"');

    public static void main(String[] arguments) throws Exception {
        String url = arguments[0];
        var rest = new RestService(url);
        evolve(rest, "AVRO", "Item", ITEM, ORDER, "int", "long");
        evolve(rest, "JSON", "item.json", "{}",
            "{'type':'object','properties':{'item':{'$ref':'item.json'},'n':{'type':'%s'}}}".replace('\'', '"'),
            "integer", "number");
        evolve(rest, "PROTOBUF", "item.proto", "syntax = 'proto3'; message Item {}",
            "syntax = 'proto3'; import 'item.proto'; message Order { Item item = 1; %s n = 2; }", "int32", "int64");

        var client = new CachedSchemaRegistryClient(url, 10);
        var old = ((AvroSchema) client.getSchemaById(client.getSchemaMetadata("java-AVRO", 1).getId())).rawSchema();
        var latest = ((AvroSchema) client.getSchemaById(client.getLatestSchemaMetadata("java-AVRO").getId())).rawSchema();
        byte[] bytes = ConfluentRegistryAvroSerializationSchema.forGeneric("java-AVRO", old, url)
            .serialize(new GenericRecordBuilder(old).set("n", 7).build());
        expect(7L, ConfluentRegistryAvroDeserializationSchema.forGeneric(latest, url).deserialize(bytes).get("n"));
        expect("FULL", client.updateCompatibility("java-AVRO", "FULL"));
        expect("READWRITE", client.getMode());
        // Flink has sent version 1 with its reference inlined, which is no new version.
        expect(List.of(1, 2), client.deleteSubject("java-AVRO"));
        System.out.println("ok flink");
    }

    /** The order has a place for the type of a field. */
    static void evolve(RestService rest, String format, String name, String item, String order, String... types) throws Exception {
        String subject = "java-" + format;
        rest.registerSchema(item, format, List.of(), subject + "/item");
        var references = List.of(new SchemaReference(name, subject + "/item", 1));
        for (String type : types) {
            rest.registerSchema(order.formatted(type), format, references, subject);
            var stored = rest.getId(rest.getLatestVersion(subject).getId());
            expect(List.of(format, references), List.of(stored.getSchemaType(), stored.getReferences()));
        }
        try {
            rest.registerSchema(order.formatted("string"), format, references, subject);
        } catch (RestClientException refused) {
            expect(409, refused.getErrorCode());
        }
        expect(List.of(1, 2), rest.getAllVersions(subject));
        System.out.println("ok " + subject);
    }

    static void expect(Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }
}
