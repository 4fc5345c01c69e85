import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.function.Consumer;

/** Makes up schemas, and changes them. Names come from small pools, so that they often meet. */
final class Schemas {
    static final ObjectMapper JSON = new ObjectMapper();
    static final String BEYOND_LONG = "9223372036854775808";
    private static final String[] PRIMITIVES = {"null", "boolean", "int", "long", "float", "double", "string", "bytes"};
    private static final String[] NAMES = {"A", "B", "C", "D", "E", "F", "Größe", "_g", "map"};
    private static final String[] NAMESPACES = {"n", "n", "m", "n.deep"};
    private static final String[] FIELDS = {"a", "b", "c", "d", "e", "int", "胡同"};
    private static final String[] SYMBOLS = {"X", "Y", "Z", "NaN", "ab"};
    /** Values for defaults, for other attributes, and for damage. */
    private static final String[] VALUES = {
        "null", "true", "0", "-7", "2147483648", BEYOND_LONG, "1.50", "1e7", "0.0001", "-2.5e-3", "''", "'X'",
        "'NaN'", "' 1.5f'", "'a-b'", "'1a'", "'a..b'", "'é\\u001f\\n\\\\\\u2028😀'", "'int'", "'record'", "'ignore'", "[]",
        "['X']", "[1]", "['int','int']", "{}", "{'b':1,'a':2}", "{'a':null}", "{'type':'int'}",
    };
    private static final String[] LOGICAL = {
        "{'type':'bytes','scale':2,'logicalType':'decimal','precision':30}", "{'type':'int','logicalType':'date'}",
        "{'logicalType':'timestamp-millis','type':'long'}", "{'type':'string','avro.java.string':'String'}",
    };

    private final Random random;
    /** The full names of the types so far. Those that are still open make a schema recursive. */
    private final List<String> defined = new ArrayList<>();

    Schemas(Random random) {
        this.random = random;
    }

    JsonNode any() {
        return random.nextInt(4) == 0 ? type("", 0) : named("record", "", 0);
    }

    /** A record for later schemas to refer to. */
    JsonNode reference() {
        return named("record", "", 2);
    }

    private JsonNode type(String namespace, int depth) {
        return switch (random.nextInt(depth < 4 ? 16 : 8)) {
            case 0 -> parse(pick(LOGICAL));
            case 1, 2 -> defined.isEmpty() ? new TextNode("int") : use(namespace);
            case 8, 9, 10 -> named("record", namespace, depth);
            case 3 -> named(random.nextBoolean() ? "enum" : "fixed", namespace, depth);
            case 11 -> finish(object("array").set("items", type(namespace, depth + 1)));
            case 12 -> finish(object("map").set("values", type(namespace, depth + 1)));
            case 13, 14, 15 -> union(namespace, depth);
            default -> random.nextInt(8) == 0 ? finish(object(pick(PRIMITIVES))) : new TextNode(pick(PRIMITIVES));
        };
    }

    private JsonNode use(String namespace) {
        String name = defined.get(random.nextInt(defined.size()));
        int dot = name.lastIndexOf('.');
        if (dot < 0 && !namespace.isEmpty()) {
            return new TextNode("long");
        }
        boolean isShort = dot >= 0 && name.substring(0, dot).equals(namespace) && random.nextBoolean();
        return new TextNode(isShort ? name.substring(dot + 1) : name);
    }

    private JsonNode union(String namespace, int depth) {
        ArrayNode union = JSON.createArrayNode();
        if (random.nextBoolean()) {
            union.add("null");
        }
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            JsonNode branch = type(namespace, depth + 1);
            if (branch.isArray()) {
                union.addAll((ArrayNode) branch);
            } else {
                union.add(branch);
            }
        }
        return union;
    }

    private JsonNode named(String kind, String inside, int depth) {
        String namespace = random.nextInt(3) == 0 ? pick(NAMESPACES) : inside;
        String prefix = namespace.isEmpty() ? "" : namespace + ".";
        String name = pick(NAMES);
        while (defined.contains(prefix + name) || defined.contains(name)) {
            name += random.nextInt(3);
        }
        defined.add(prefix + name);
        ObjectNode type = object(kind);
        if (random.nextBoolean()) {
            type.put("name", prefix + name);
        } else {
            type.put("name", name).put("namespace", namespace);
        }
        if (random.nextInt(4) == 0) {
            type.putArray("aliases").add(pick(NAMES)).add(pick(NAMESPACES) + "." + pick(NAMES));
        }
        switch (kind) {
            case "fixed" -> type.put("size", random.nextInt(3));
            case "enum" -> {
                List<String> symbols = some(SYMBOLS, 1 + random.nextInt(3));
                symbols.forEach(type.putArray("symbols")::add);
                if (random.nextInt(3) == 0) {
                    type.put("default", symbols.get(0));
                }
            }
            default -> {
                ArrayNode fields = type.putArray("fields");
                some(FIELDS, random.nextInt(12) == 0 ? 0 : 1 + random.nextInt(4)).forEach(field -> fields.add(field(field, namespace, depth)));
            }
        }
        return finish(type);
    }

    private JsonNode field(String name, String namespace, int depth) {
        JsonNode type = type(namespace, depth + 1);
        ObjectNode field = JSON.createObjectNode().put("name", name).set("type", type);
        if (random.nextBoolean()) {
            addDefault(field);
        }
        if (random.nextInt(12) == 0) {
            some(FIELDS, 1 + random.nextInt(2)).forEach(field.putArray("aliases")::add);
        }
        if (random.nextInt(12) == 0) {
            field.put("order", pick("ascending", "DESCENDING", "ignore"));
        }
        return finish(field);
    }

    private void addDefault(ObjectNode field) {
        JsonNode type = field.path("type").isArray() ? field.path("type").path(random.nextInt(5) / 4) : field.path("type");
        String value = switch (type.path("type").asText(type.asText())) {
            case "null" -> "null";
            case "boolean" -> "false";
            case "int", "long" -> "-7";
            case "float", "double" -> pick("1", "0.1", "1e7", "0.123456789012", "'NaN'", "'-Infinity'", "'2d'");
            case "string", "bytes" -> "'aÿ'";
            case "enum" -> type.path("symbols").path(0).toString();
            case "array" -> "[]";
            case "map" -> "{}";
            case "record" -> random.nextInt(3) == 0 ? pick("{}", "{'a':null}", "{'b':1,'a':2}") : "";
            default -> "";
        };
        if (!value.isEmpty()) {
            field.set("default", parse(value));
        }
    }

    /** Adds a doc and other attributes to some objects, and shuffles the order of all attributes. */
    private JsonNode finish(ObjectNode object) {
        for (String key : List.of("doc", "x", "connect.name")) {
            if (random.nextInt(8) == 0) {
                object.set(key, parse(pick(VALUES)));
            }
        }
        ObjectNode shuffled = JSON.createObjectNode();
        some(keys(object), object.size()).forEach(key -> shuffled.set(key, object.get(key)));
        return shuffled;
    }

    /** A copy with a few of the changes that developers make. It may be invalid. */
    JsonNode evolved(JsonNode schema) {
        ObjectNode holder = JSON.createObjectNode().set("type", schema.deepCopy());
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            List<Runnable> changes = new ArrayList<>();
            collectChanges(holder.get("type"), changed -> holder.set("type", changed), changes);
            changes.get(random.nextInt(changes.size())).run();
        }
        return holder.get("type");
    }

    private void collectChanges(JsonNode type, Consumer<JsonNode> replace, List<Runnable> changes) {
        if (type instanceof ArrayNode union) {
            changes.add(() -> union.insert(random.nextInt(union.size() + 1), type("", 3)));
            changes.add(() -> union.remove(random.nextInt(union.size() + 1)));
            for (int index = 0; index < union.size(); index++) {
                int at = index;
                changes.add(() -> replace.accept(union.get(at)));
                collectChanges(union.get(at), changed -> union.set(at, changed), changes);
            }
            return;
        }
        changes.add(() -> replace.accept(switch (random.nextInt(4)) {
            case 0 -> JSON.createArrayNode().add(pick(PRIMITIVES)).add(type);
            case 1 -> type("", 3);
            default -> new TextNode(pick(PRIMITIVES));
        }));
        if (!(type instanceof ObjectNode object)) {
            return;
        }
        if (object.has("name")) {
            changes.add(() -> rename(object, pick("", "", "", "m.") + pick(NAMES)));
        }
        if (object.has("size")) {
            changes.add(() -> object.put("size", random.nextInt(3)));
        }
        if (object.get("symbols") instanceof ArrayNode symbols) {
            changes.add(() -> symbols.add(pick(SYMBOLS)));
            changes.add(() -> symbols.remove(symbols.size() - 1));
        }
        for (String key : List.of("items", "values")) {
            if (object.has(key)) {
                collectChanges(object.get(key), changed -> object.set(key, changed), changes);
            }
        }
        if (object.get("fields") instanceof ArrayNode fields) {
            changes.add(() -> fields.add(field(pick(FIELDS), "", 2)));
            changes.add(() -> fields.remove(random.nextInt(fields.size() + 1)));
            for (JsonNode node : fields) {
                ObjectNode field = (ObjectNode) node;
                changes.add(() -> rename(field, pick(FIELDS)));
                collectChanges(field.get("type"), changed -> retype(field, changed), changes);
            }
        }
    }

    private void retype(ObjectNode field, JsonNode type) {
        field.set("type", type);
        if (field.remove("default") != null) {
            addDefault(field);
        }
    }

    private void rename(ObjectNode object, String name) {
        if (random.nextBoolean()) {
            object.putArray("aliases").add(object.get("name"));
        }
        object.put("name", name);
    }

    /** A copy in which one attribute or item is missing, twice there, or any other value. */
    JsonNode damaged(JsonNode schema) {
        JsonNode copy = schema.deepCopy();
        List<JsonNode> containers = new ArrayList<>();
        collectContainers(copy, containers);
        JsonNode value = parse(pick(VALUES));
        if (containers.isEmpty()) {
            return value;
        }
        JsonNode container = containers.get(random.nextInt(containers.size()));
        if (container instanceof ObjectNode object) {
            switch (random.nextInt(4)) {
                case 0 -> object.remove(pick(keys(object)));
                case 1 -> object.set(pick(keys(object)), value);
                case 2 -> object.set("default", value);
                default -> object.set(pick("aliases", "order", "namespace", "name", "size"), value);
            }
        } else if (container instanceof ArrayNode array) {
            int at = random.nextInt(array.size());
            array.insert(at, random.nextBoolean() ? array.get(at) : value);
        }
        return copy;
    }

    private static void collectContainers(JsonNode node, List<JsonNode> containers) {
        if (!node.isEmpty()) {
            containers.add(node);
            node.forEach(inner -> collectContainers(inner, containers));
        }
    }

    private static String[] keys(ObjectNode object) {
        return object.properties().stream().map(member -> member.getKey()).toArray(String[]::new);
    }

    private static ObjectNode object(String type) {
        return JSON.createObjectNode().put("type", type);
    }

    private String pick(String... all) {
        return all[random.nextInt(all.length)];
    }

    private List<String> some(String[] all, int count) {
        List<String> shuffled = new ArrayList<>(List.of(all));
        Collections.shuffle(shuffled, random);
        return shuffled.subList(0, count);
    }

    private static JsonNode parse(String text) {
        try {
            return JSON.readTree(text.replace('\'', '"'));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
