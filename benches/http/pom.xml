<!-- Strimzi's bridge with its libraries, for `run`. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>hutong</groupId>
  <artifactId>bridge</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.strimzi</groupId>
      <artifactId>kafka-bridge</artifactId>
      <version>0.33.1</version>
    </dependency>
  </dependencies>
</project>
