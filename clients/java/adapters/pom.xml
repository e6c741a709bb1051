<?xml version="1.0" encoding="UTF-8"?>
<!-- Builds the adapters together with the client that they depend on. It is not a parent, and is not installed. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>coracle</groupId>
  <artifactId>coracle-adapters</artifactId>
  <version>0</version>
  <packaging>pom</packaging>

  <properties>
    <maven.install.skip>true</maven.install.skip>
  </properties>

  <modules>
    <module>..</module>
    <module>spring-boot</module>
  </modules>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.2.0</version>
      </plugin>
    </plugins>
  </build>
</project>
