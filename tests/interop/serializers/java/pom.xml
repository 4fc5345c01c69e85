<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>hutong</groupId>
  <artifactId>serializers</artifactId>
  <version>1</version>
  <dependencies>
    <!-- Maven Central lacks Confluent's serializers. This connector contains them, with Avro and Kafka's clients. -->
    <dependency>
      <groupId>com.snowflake</groupId>
      <artifactId>snowflake-kafka-connector</artifactId>
      <version>2.5.0</version>
      <exclusions>
        <exclusion>
          <groupId>*</groupId>
          <artifactId>*</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
  </dependencies>
</project>
