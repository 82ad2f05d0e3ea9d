import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;

/** Writes Java's results into the last column of cases.txt: `java Cases.java`. In that file, \u00b6 is a line break. */
public class Cases {
    public static void main(String[] none) throws Exception {
        var file = Path.of("cases.txt");
        var out = new StringBuilder();
        for (var line : Files.readAllLines(file)) {
            var fields = line.replace('\u00b6', '\n').split("\t", -1);
            String result;
            try {
                var matcher = Pattern.compile(fields[0]).matcher(fields[1]);
                result = matcher.matches() + " <" + matcher.replaceAll(fields[2]) + ">";
            } catch (IllegalArgumentException wrong) {
                result = "refused";
            }
            out.append(String.join("\t", fields[0], fields[1], fields[2], result).replace('\n', '\u00b6')).append('\n');
        }
        Files.writeString(file, out);
    }
}
