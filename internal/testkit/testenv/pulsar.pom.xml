<!-- The Pulsar broker of the tests. Maven copies it and its dependencies to a cache folder. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>gocap</groupId>
  <artifactId>test-broker</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <!-- Without Pulsar's own versions, Maven mixes releases of Log4j, Jackson and OpenTelemetry. -->
  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>org.apache.pulsar</groupId>
        <artifactId>pulsar</artifactId>
        <version>4.2.4</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
    </dependencies>
  </dependencyManagement>
  <dependencies>
    <dependency>
      <groupId>org.apache.pulsar</groupId>
      <artifactId>pulsar-broker</artifactId>
      <version>4.2.4</version>
      <!-- These bring a detector that queries a cloud's metadata service. -->
      <exclusions>
        <exclusion>
          <groupId>*</groupId>
          <artifactId>grpc-gcp-csm-observability</artifactId>
        </exclusion>
        <exclusion>
          <groupId>*</groupId>
          <artifactId>opentelemetry-gcp-resources</artifactId>
        </exclusion>
        <exclusion>
          <groupId>*</groupId>
          <artifactId>detector-resources-support</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
  </dependencies>
</project>
