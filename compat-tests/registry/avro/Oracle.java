import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;
import org.apache.avro.util.RandomData;

/** Reads pairs of an old and a new schema as JSON, and prints what Apache Avro says about each. */
public class Oracle {
    public static void main(String[] arguments) throws Exception {
        var mapper = new ObjectMapper();
        var answers = new ArrayList<Object>();
        for (String[] pair : mapper.readValue(System.in, String[][].class)) {
            Schema old = parse(pair[0]);
            Schema changed = parse(pair[1]);
            var binary = new ByteArrayOutputStream();
            var json = new ByteArrayOutputStream();
            Object value = new RandomData(old, 1, answers.size()).iterator().next();
            var encoders = EncoderFactory.get();
            for (Encoder encoder : List.of(encoders.binaryEncoder(binary, null), encoders.jsonEncoder(old, json))) {
                new GenericDatumWriter<Object>(old).write(value, encoder);
                encoder.flush();
            }
            answers.add(Map.of(
                "text", old.toString(),
                "BACKWARD", errors(changed, old),
                "FORWARD", errors(old, changed),
                "binary", binary.toByteArray(),
                "json", json.toString("UTF-8")));
        }
        mapper.writeValue(System.out, answers);
    }

    static Schema parse(String text) {
        return new Schema.Parser().setValidateDefaults(false).parse(text);
    }

    static List<String> errors(Schema reader, Schema writer) {
        var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
        return result.getIncompatibilities().stream().map(found -> found.getType().name()).toList();
    }
}
