<?xml version="1.0" encoding="UTF-8"?>
<!-- `mvn install` here builds fencelock for Java and Kotlin, its native library with cargo, and the
     packages for ShedLock and Spring. -->
<project xmlns="http://maven.apache.org/POM/4.0.0" child.project.url.inherit.append.path="false">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.github.fencelock</groupId>
  <artifactId>fencelock-parent</artifactId>
  <version>0.1.0</version>
  <packaging>pom</packaging>
  <name>fencelock for the JVM</name>
  <description>Distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file, with fencing tokens and renewal</description>
  <licenses>
    <license>
      <name>MIT</name>
      <url>https://opensource.org/license/mit</url>
    </license>
    <license>
      <name>Apache-2.0</name>
      <url>https://www.apache.org/licenses/LICENSE-2.0.txt</url>
    </license>
  </licenses>
  <developers>
    <developer>
      <name>the fencelock maintainers</name>
    </developer>
  </developers>

  <modules>
    <module>fencelock</module>
    <module>shedlock</module>
    <module>spring-integration</module>
    <module>spring-boot-starter</module>
  </modules>

  <properties>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <maven.compiler.release>17</maven.compiler.release>
    <!-- The versions of Spring Boot 3. Code built with them runs on later versions, but not vice versa. -->
    <kotlin.version>1.9.25</kotlin.version>
    <coroutines.version>1.8.1</coroutines.version>
    <kotlin.compiler.jvmTarget>17</kotlin.compiler.jvmTarget>
    <integration.version>7.2.0</integration.version>
    <junit.version>5.14.2</junit.version>
    <!-- How cargo builds the native library: `release`, or `dev`, which is quicker to build. -->
    <native.profile>release</native.profile>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <version>${junit.version}</version>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <sourceDirectory>src/main/kotlin</sourceDirectory>
    <!-- The tests in Java check that the Kotlin API is usable from Java. -->
    <testSourceDirectory>src/test/java</testSourceDirectory>
    <plugins>
      <plugin>
        <groupId>org.jetbrains.kotlin</groupId>
        <artifactId>kotlin-maven-plugin</artifactId>
        <version>${kotlin.version}</version>
        <configuration>
          <jvmTarget>17</jvmTarget>
          <args>
            <arg>-Xjdk-release=17</arg>
            <arg>-Werror</arg>
          </args>
        </configuration>
        <executions>
          <execution>
            <id>compile</id>
            <phase>compile</phase>
            <goals>
              <goal>compile</goal>
            </goals>
          </execution>
          <execution>
            <id>test-compile</id>
            <phase>test-compile</phase>
            <goals>
              <goal>test-compile</goal>
            </goals>
            <configuration>
              <sourceDirs>
                <sourceDir>src/test/kotlin</sourceDir>
                <sourceDir>src/test/java</sourceDir>
              </sourceDirs>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.16.0</version>
        <configuration>
          <!-- Spring binds properties by the names of parameters. -->
          <parameters>true</parameters>
          <compilerArgs>
            <!-- Three exclusions are warnings about libraries. The last allows an unused lease in a `try`. -->
            <arg>-Xlint:all,-processing,-classfile,-path,-try</arg>
            <arg>-Werror</arg>
          </compilerArgs>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-clean-plugin</artifactId>
        <version>3.5.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.5.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>3.6.1</version>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.5.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.1.4</version>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <!-- Maven Central wants the sources and the documentation beside each jar. scripts/release/jar.sh uses this. -->
    <profile>
      <id>release</id>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-source-plugin</artifactId>
            <version>3.4.0</version>
            <configuration>
              <excludeResources>true</excludeResources>
            </configuration>
            <executions>
              <execution>
                <goals>
                  <goal>jar-no-fork</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
          <plugin>
            <groupId>org.jetbrains.dokka</groupId>
            <artifactId>dokka-maven-plugin</artifactId>
            <version>2.2.0</version>
            <configuration>
              <offlineMode>true</offlineMode>
              <perPackageOptions>
                <packageOptions>
                  <matchingRegex>.*\.generated</matchingRegex>
                  <suppress>true</suppress>
                </packageOptions>
              </perPackageOptions>
            </configuration>
            <executions>
              <execution>
                <phase>package</phase>
                <goals>
                  <goal>javadocJar</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
