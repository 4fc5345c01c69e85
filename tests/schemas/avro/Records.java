import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** Makes up values of a schema, writes and damages them, and says whether Java's Avro reads the result. */
final class Records {
    private static final String[] STRINGS = {"", "X", "NaN", "ab", "1.50", "int", "map", "胡同\n\"😀"};
    private static final double[] DOUBLES = {0, -0.0, 1, 0.5, 0.1, 1e30, Double.NaN, Double.NEGATIVE_INFINITY};
    private static final int[] EDGES = {0, 1, 2, 3, 0x7f, 0x80, 0xff};

    /** A schema's values contain themselves without end, or it has a type without values. */
    static final class NoValue extends Exception {}

    private final Random random;

    Records(Random random) {
        this.random = random;
    }

    Object value(Schema schema, int depth) throws NoValue {
        if (depth > 12) {
            throw new NoValue();
        }
        int count = depth < 5 ? random.nextInt(3) : 0;
        return switch (schema.getType()) {
            case NULL -> null;
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> (float) number();
            case DOUBLE -> number();
            case STRING -> pick(List.of(STRINGS));
            // This is also the shortest form of a decimal.
            case BYTES -> ByteBuffer.wrap(java.math.BigInteger.valueOf(random.nextLong() >> random.nextInt(64)).toByteArray());
            case FIXED -> {
                byte[] bytes = new byte[schema.getFixedSize()];
                random.nextBytes(bytes);
                yield new GenericData.Fixed(schema, bytes);
            }
            case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols()));
            case UNION -> value(pick(schema.getTypes()), depth + 1);
            case ARRAY -> {
                List<Object> items = new ArrayList<>();
                while (items.size() < count) {
                    items.add(value(schema.getElementType(), depth + 1));
                }
                yield items;
            }
            case MAP -> {
                Map<String, Object> map = new LinkedHashMap<>();
                while (map.size() < count) {
                    map.put(pick(List.of(STRINGS)), value(schema.getValueType(), depth + 1));
                }
                yield map;
            }
            case RECORD -> {
                GenericData.Record record = new GenericData.Record(schema);
                for (Schema.Field field : schema.getFields()) {
                    record.put(field.pos(), value(field.schema(), depth + 1));
                }
                yield record;
            }
        };
    }

    private double number() {
        return random.nextBoolean() ? DOUBLES[random.nextInt(DOUBLES.length)] : random.nextGaussian() * 1e6;
    }

    private <T> T pick(List<T> all) throws NoValue {
        if (all.isEmpty()) {
            throw new NoValue();
        }
        return all.get(random.nextInt(all.size()));
    }

    enum Encoding { BINARY, BLOCKS_WITH_SIZES, JSON }

    static byte[] write(Schema schema, Object value, Encoding encoding) throws IOException {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        Encoder encoder = switch (encoding) {
            case BINARY -> EncoderFactory.get().binaryEncoder(out, null);
            case BLOCKS_WITH_SIZES -> EncoderFactory.get().blockingBinaryEncoder(out, null);
            case JSON -> EncoderFactory.get().jsonEncoder(schema, out);
        };
        new GenericDatumWriter<>(schema).write(value, encoder);
        encoder.flush();
        return out.toByteArray();
    }

    /** The value in Avro's JSON, unless Java can't read that back, as with an empty record or some recursive schemas. */
    static Optional<String> json(Schema schema, Object value) {
        try {
            String json = new String(write(schema, value, Encoding.JSON), StandardCharsets.UTF_8);
            Schemas.JSON.readValue(json, Object.class);
            Object read = reader(schema).read(null, DecoderFactory.get().jsonDecoder(schema, json));
            boolean isSame = sorted(schema, read).equals(sorted(schema, value));
            return isSame ? Optional.of(json) : Optional.empty();
        } catch (IOException | RuntimeException | StackOverflowError error) {
            return Optional.empty();
        }
    }

    /** A value's bytes without their order, since Java's reader doesn't keep the order of a map. */
    private static ByteBuffer sorted(Schema schema, Object value) throws IOException {
        byte[] bytes = write(schema, value, Encoding.BINARY);
        Arrays.sort(bytes);
        return ByteBuffer.wrap(bytes);
    }

    private static GenericDatumReader<Object> reader(Schema schema) {
        return new GenericDatumReader<>(schema, schema, new GenericData().setFastReaderEnabled(false));
    }

    byte[] damaged(byte[] content) {
        int at = random.nextInt(content.length + 1);
        int kind = random.nextInt(6);
        if (kind == 0) {
            return Arrays.copyOf(content, at);
        }
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(content, 0, at);
        if (kind != 1) {
            out.write(random.nextBoolean() ? EDGES[random.nextInt(EDGES.length)] : random.nextInt(256));
        }
        int next = Math.min(content.length, kind == 2 ? at : at + 1);
        out.write(content, next, content.length - next);
        return out.toByteArray();
    }

    /** Whether Java's own reader reads all of the content. */
    static boolean isRead(Schema schema, byte[] content) {
        BinaryDecoder decoder = DecoderFactory.get().binaryDecoder(content, null);
        try {
            reader(schema).read(null, decoder);
            return decoder.isEnd();
        } catch (IOException | RuntimeException | StackOverflowError error) {
            return false;
        }
    }

    /** For content that Java reads: whether it also keeps the rules of the specification that Java doesn't check. */
    static boolean keepsTheSpecification(Schema schema, byte[] content) {
        try {
            walk(schema, DecoderFactory.get().binaryDecoder(content, null), 0);
            return true;
        } catch (IOException error) {
            return false;
        }
    }

    private static void walk(Schema schema, BinaryDecoder in, int depth) throws IOException {
        require(depth <= 256);
        switch (schema.getType()) {
            case BOOLEAN -> require(in.inputStream().read() <= 1);
            case INT, ENUM -> strictInt(in);
            case STRING -> strictString(in);
            case UNION -> walk(schema.getTypes().get(strictInt(in)), in, depth + 1);
            case RECORD -> {
                for (Schema.Field field : schema.getFields()) {
                    walk(field.schema(), in, depth + 1);
                }
            }
            case ARRAY, MAP -> {
                for (long count = in.readLong(); count != 0; count = in.readLong()) {
                    long size = count < 0 ? in.readLong() : 0;
                    int before = in.inputStream().available();
                    for (long left = Math.abs(count); left > 0; left--) {
                        if (schema.getType() == Schema.Type.MAP) {
                            strictString(in);
                        }
                        walk(schema.getType() == Schema.Type.MAP ? schema.getValueType() : schema.getElementType(), in, depth + 1);
                    }
                    require(count > 0 || size == before - in.inputStream().available());
                }
            }
            default -> GenericDatumReader.skip(schema, in);
        }
    }

    private static int strictInt(BinaryDecoder in) throws IOException {
        long number = in.readLong();
        require(number == (int) number);
        return (int) number;
    }

    private static void strictString(BinaryDecoder in) throws IOException {
        StandardCharsets.UTF_8.newDecoder().decode(in.readBytes(null));
    }

    private static void require(boolean holds) throws IOException {
        if (!holds) {
            throw new IOException("against the specification");
        }
    }
}
