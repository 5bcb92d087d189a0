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
    <maven.compiler.release>25</maven.compiler.release>
    <!-- Spring Boot replaces Kotlin's libraries with its own versions, so the jars must run on those of Boot 3.5.
         Code for Kotlin's API 2.2, the oldest in Kotlin 2.5, calls functions that those lack. So does code that is
         built with coroutines 1.11. -->
    <kotlin.version>2.4.21</kotlin.version>
    <kotlin.compiler.apiVersion>2.1</kotlin.compiler.apiVersion>
    <coroutines.version>1.10.2</coroutines.version>
    <!-- The daemon would outlive the build. -->
    <kotlin.compiler.daemon>false</kotlin.compiler.daemon>
    <integration.version>7.2.1</integration.version>
    <junit.version>6.1.3</junit.version>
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
        <artifactId>maven-enforcer-plugin</artifactId>
        <version>3.8.0</version>
        <executions>
          <execution>
            <goals>
              <goal>enforce</goal>
            </goals>
            <configuration>
              <rules>
                <requireJavaVersion>
                  <version>${maven.compiler.release}</version>
                </requireJavaVersion>
                <requireMavenVersion>
                  <version>3.10</version>
                </requireMavenVersion>
              </rules>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <groupId>org.jetbrains.kotlin</groupId>
        <artifactId>kotlin-maven-plugin</artifactId>
        <version>${kotlin.version}</version>
        <configuration>
          <jvmTarget>${maven.compiler.release}</jvmTarget>
          <args>
            <arg>-Xjdk-release=${maven.compiler.release}</arg>
            <!-- The compiler calls an older API version deprecated. -->
            <arg>-Xsuppress-version-warnings</arg>
            <!-- Hibernate's classes carry these annotations also on results that can be null. -->
            <arg>-Xnullability-annotations=@org.checkerframework.checker.nullness.qual:ignore</arg>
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
        <version>3.7.0</version>
        <configuration>
          <argLine>--enable-native-access=ALL-UNNAMED</argLine>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.5.1</version>
      </plugin>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.2.0</version>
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
            <version>3.5.0</version>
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
