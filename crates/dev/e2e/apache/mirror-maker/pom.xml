<?xml version="1.0" encoding="UTF-8"?>
<!-- MirrorMaker 2, with which the benchmark compares mirrors. Like Apache's tools, it is published up to 4.3.1. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla</groupId>
  <artifactId>mirror-maker</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <profiles>
    <profile>
      <id>mirror-maker</id>
      <dependencies>
        <dependency>
          <groupId>org.apache.kafka</groupId>
          <artifactId>connect-mirror</artifactId>
          <version>4.3.1</version>
        </dependency>
      </dependencies>
    </profile>
  </profiles>
</project>
