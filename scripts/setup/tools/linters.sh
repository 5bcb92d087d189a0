# Linters from Maven Central. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2154 # tool.sh sets `into`.

# Copies artifacts and what they need at run time into `$into/lib`: from_maven (GROUP ARTIFACT VERSION)…
from_maven() {
    cat >"$into/pom.xml" <<END
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>tool</groupId><artifactId>tool</artifactId><version>0</version>
  <dependencies>
$(printf '    <dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>\n' "$@")
  </dependencies>
</project>
END
    copy_maven_dependencies
}

# Copies the dependencies of `$into/pom.xml` into `$into/lib`.
copy_maven_dependencies() {
    mvn --batch-mode --quiet --file "$into/pom.xml" \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory=lib
}

tool checkstyle from_maven com.puppycrawl.tools checkstyle 14.6.0
tool ktlint from_maven com.pinterest.ktlint ktlint-cli 1.8.0
