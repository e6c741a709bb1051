<?xml version="1.0" encoding="UTF-8"?>
<!-- Pins the development tools. Each profile is one class path; see build.sh. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>coracle</groupId>
  <artifactId>coracle-client-tools</artifactId>
  <version>0</version>
  <packaging>pom</packaging>

  <profiles>
    <profile>
      <id>format</id>
      <dependencies>
        <dependency>
          <groupId>com.palantir.javaformat</groupId>
          <artifactId>palantir-java-format</artifactId>
          <version>2.103.0</version>
        </dependency>
      </dependencies>
    </profile>
    <profile>
      <id>checkstyle</id>
      <dependencies>
        <dependency>
          <groupId>com.puppycrawl.tools</groupId>
          <artifactId>checkstyle</artifactId>
          <version>14.6.0</version>
        </dependency>
      </dependencies>
    </profile>
    <profile>
      <id>opentelemetry</id>
      <dependencies>
        <dependency>
          <groupId>io.opentelemetry</groupId>
          <artifactId>opentelemetry-sdk-trace</artifactId>
          <version>1.69.1</version>
        </dependency>
      </dependencies>
    </profile>
  </profiles>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
</project>
