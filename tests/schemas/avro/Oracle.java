import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.PrintWriter;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Deque;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;

/**
 * Writes generated cases with the answers of Java's Avro and of Confluent's client, as lines of JSON for compare.rs.
 *
 * <p>Hutong differs on purpose in these points. The cases that they concern are counted and printed.
 *
 * <ul>
 *   <li>Content must keep the specification where Java is lax: strings are UTF-8, a boolean is 0 or 1, an int has 32
 *       bits, and a block has the size that it states.
 *   <li>Any attribute may be an integer of more than 64 bits, and a default may be a value of an enclosing record's
 *       type. Java fails on some of these by accident.
 *   <li>Confluent's stored text defines a type again if a reference has it nested inside, and Confluent can't read that
 *       text itself. Hutong only names the type.
 *   <li>Confluent's normalized text can lose a default or an empty namespace, and so mean something else.
 *   <li>Inside the record n.A, the name A means that record, as the specification says. Java prefers a type A without a
 *       namespace, but writes both in the same way, so its own text would change its meaning.
 *   <li>If a type is defined twice, only the first definition's aliases count. The stored text has no others.
 * </ul>
 */
public final class Oracle {
    private final Random random;
    private final PrintWriter out;
    private final Map<String, Integer> notes = new TreeMap<>();
    private List<String> references = List.of();

    private Oracle(long seed, PrintWriter out) {
        this.random = new Random(seed);
        this.out = out;
    }

    /** The arguments are the number of schemas, the seed, and the file to write. */
    public static void main(String[] args) throws IOException {
        // Damaged lengths would fill the memory. A million items is also Hutong's limit for those without bytes.
        for (String limit : List.of("bytes", "string", "collectionItems")) {
            System.setProperty("org.apache.avro.limits." + limit + ".maxLength", "1000000");
        }
        try (PrintWriter out = new PrintWriter(args[2], StandardCharsets.UTF_8)) {
            Oracle oracle = new Oracle(Long.parseLong(args[1]), out);
            for (int left = Integer.parseInt(args[0]); left > 0; ) {
                left -= oracle.writeCases() ? 1 : 0;
            }
            oracle.notes.forEach((note, count) -> System.out.printf("%8d %s%n", count, note));
        }
    }

    /** Makes up a schema. If it is valid, also writes the cases that come from it. */
    private boolean writeCases() throws IOException {
        Schemas schemas = new Schemas(random);
        references = random.nextInt(5) == 0 ? List.of(schemas.reference().toString()) : List.of();
        if (!isValid("\"int\"")) {
            // The reference is invalid.
            return false;
        }
        JsonNode tree = schemas.any();
        String text = random.nextBoolean() ? tree.toString() : "/* a comment */ " + tree.toPrettyString();
        Schema schema = writeValidity(text);
        if (schema == null) {
            return false;
        }
        writeTexts(text);
        for (int left = 3; left > 0; left--) {
            writeValidity(schemas.damaged(tree).toString());
            String otherText = (left == 1 && random.nextBoolean() ? new Schemas(random).any() : schemas.evolved(tree)).toString();
            Schema other = writeValidity(otherText);
            if (other != null) {
                writePair(text, schema, otherText, other);
                writePair(otherText, other, text, schema);
            }
        }
        // If the whole schema is `bytes`, Confluent's serializers don't use Avro's encoding.
        if (schema.getType() != Schema.Type.BYTES) {
            writeRecords(text, schema);
        }
        return true;
    }

    private Schema parse(String text) {
        Schema.Parser parser = new Schema.Parser();
        references.forEach(parser::parse);
        return parser.parse(text);
    }

    private boolean isValid(String text) {
        try {
            return parse(text) != null;
        } catch (RuntimeException | StackOverflowError error) {
            return false;
        }
    }

    /** Returns the schema, or null if Java refuses it. */
    private Schema writeValidity(String text) {
        Schema schema = null;
        try {
            schema = parse(text);
        } catch (RuntimeException | StackOverflowError error) {
            if (text.contains(Schemas.BEYOND_LONG) && isValid(text.replace(Schemas.BEYOND_LONG, "1e19"))) {
                note("schemas that Java refuses for an attribute of more than 64 bits");
                return null;
            }
            if ("Schema fields not set yet".equals(error.getMessage())) {
                note("schemas that Java refuses for a default of an enclosing record's type");
                return null;
            }
        }
        String ambiguity = schema == null ? null : ambiguity(schema);
        if (ambiguity != null) {
            note(ambiguity);
            return null;
        }
        out.println(newCase("Validity", text).put("is_valid", schema != null));
        return schema;
    }

    /** Why a name in this schema has two meanings, or null. */
    private static String ambiguity(Schema schema) {
        Set<Schema> named = namedIn(schema);
        for (Schema one : named) {
            for (Schema other : named) {
                if (one == other || !one.getName().equals(other.getName())) {
                    continue;
                }
                if (one.getFullName().equals(other.getFullName()) && !one.getAliases().equals(other.getAliases())) {
                    return "schemas that define a type twice, with other aliases";
                }
                if (one.getNamespace() != null && other.getNamespace() == null && namedIn(one).contains(other)) {
                    return "schemas with a record that uses a type of its own name, but without a namespace";
                }
            }
        }
        return null;
    }

    /** The definitions of records, enums and fixed types that a schema leads to. */
    private static Set<Schema> namedIn(Schema schema) {
        Set<Schema> named = Collections.newSetFromMap(new IdentityHashMap<>());
        for (Deque<Schema> unseen = new ArrayDeque<>(List.of(schema)); !unseen.isEmpty(); ) {
            Schema next = unseen.pop();
            switch (next.getType()) {
                case ARRAY -> unseen.push(next.getElementType());
                case MAP -> unseen.push(next.getValueType());
                case UNION -> unseen.addAll(next.getTypes());
                case ENUM, FIXED -> named.add(next);
                case RECORD -> {
                    if (named.add(next)) {
                        next.getFields().forEach(field -> unseen.push(field.schema()));
                    }
                }
                default -> { }
            }
        }
        return named;
    }

    private void writePair(String readerText, Schema reader, String writerText, Schema writer) {
        boolean canRead;
        try {
            canRead = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().isEmpty();
        } catch (AvroRuntimeException error) {
            // A field's aliases match several fields. Confluent's client counts that as incompatible.
            canRead = false;
        }
        out.println(newCase("Pair", readerText).put("writer", writerText).put("can_read", canRead));
    }

    private void writeTexts(String text) {
        AvroSchema schema = confluent(text);
        if (schema == null) {
            note("schemas that Confluent's older Avro doesn't parse");
        } else if (confluent(schema.canonicalString()) == null) {
            note("stored texts that Confluent can't read itself");
        } else {
            out.println(newCase("Text", text).put("normalize", false).put("text", schema.canonicalString()));
            writeNormalized(text, schema);
        }
    }

    private void writeNormalized(String text, AvroSchema schema) {
        String normalized;
        try {
            normalized = schema.normalize().canonicalString();
        } catch (RuntimeException error) {
            note("schemas that Confluent fails to normalize");
            return;
        }
        for (String attribute : List.of("\"default\":", "\"namespace\":\"\"")) {
            if (normalized.split(attribute).length != schema.canonicalString().split(attribute).length) {
                note("normalized texts that have lost an attribute");
                return;
            }
        }
        out.println(newCase("Text", text).put("normalize", true).put("text", normalized));
    }

    private AvroSchema confluent(String text) {
        List<SchemaReference> named = new ArrayList<>();
        Map<String, String> resolved = new LinkedHashMap<>();
        for (String reference : references) {
            String name = "reference" + named.size();
            named.add(new SchemaReference(name, name, 1));
            resolved.put(name, reference);
        }
        try {
            return new AvroSchema(text, named, resolved, null);
        } catch (RuntimeException error) {
            return null;
        }
    }

    private void writeRecords(String text, Schema schema) throws IOException {
        Records records = new Records(random);
        Object value;
        try {
            value = records.value(schema, 0);
        } catch (Records.NoValue none) {
            return;
        }
        byte[] content = Records.write(schema, value, Records.Encoding.BINARY);
        byte[] inBlocks = Records.write(schema, value, Records.Encoding.BLOCKS_WITH_SIZES);
        if (!Records.isRead(schema, content)) {
            note("schemas for which Java can't read what it wrote, as some recursive ones overflow its stack");
            return;
        }
        ObjectNode whole = newCase("Record", text).put("content", content).put("in_blocks", inBlocks);
        // Avro's JSON has bytes as characters, and Hutong's has them in hex.
        if (!schema.toString().matches("(?s).*\"(bytes|fixed)\".*")) {
            Records.json(schema, value).ifPresentOrElse(json -> whole.put("json", json), () -> note("values that Java's JSON loses"));
        }
        out.println(whole);
        for (int left = 6; left > 0; left--) {
            byte[] damaged = records.damaged(left > 2 ? content : inBlocks);
            boolean isGood = Records.isRead(schema, damaged);
            if (isGood && !Records.keepsTheSpecification(schema, damaged)) {
                note("damaged records that Java reads against the specification");
                isGood = false;
            }
            out.println(newCase("Damaged", text).put("content", damaged).put("is_good", isGood));
        }
    }

    private ObjectNode newCase(String kind, String schema) {
        ObjectNode line = Schemas.JSON.createObjectNode().put("kind", kind).put("schema", schema);
        references.forEach(line.putArray("references")::add);
        return line;
    }

    private void note(String what) {
        notes.merge(what, 1, Integer::sum);
    }
}
