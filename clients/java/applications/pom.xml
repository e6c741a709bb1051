<?xml version="1.0" encoding="UTF-8"?>
<!-- The run script replaces the parent's version, and fills the repository folder with the packaged client. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>BOOT_VERSION</version>
    <relativePath/>
  </parent>
  <groupId>coracle</groupId>
  <artifactId>application</artifactId>
  <version>0</version>

  <properties>
    <!-- Spring Boot 3.2 runs on Java 25, but cannot scan an application that was compiled for it. -->
    <java.version>17</java.version>
  </properties>

  <repositories>
    <repository>
      <id>packaged</id>
      <url>file://${project.basedir}/../repository</url>
    </repository>
  </repositories>

  <dependencies>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-web</artifactId>
    </dependency>
    <dependency>
      <groupId>coracle</groupId>
      <artifactId>coracle-client</artifactId>
      <version>${coracle.version}</version>
    </dependency>
  </dependencies>

  <build>
    <finalName>application</finalName>
    <plugins>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
      </plugin>
    </plugins>
  </build>
</project>
