import io.micronaut.runtime.Micronaut;

/** An application with nothing but Micronaut's own beans, among them the health check of Kafka. */
public class Application {
    public static void main(String[] arguments) {
        Micronaut.run(Application.class, arguments);
    }
}
