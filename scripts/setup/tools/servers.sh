# Servers for tests: Debian's, and other versions from conda-forge. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2034,SC2154 # tool.sh reads `folders`, and sets `into`.

debian_package nutcracker env PATH="$PATH:/usr/sbin" nutcracker --version
debian_package pgbouncer env PATH="$PATH:/usr/sbin" pgbouncer --version
debian_package postgresql compgen -G "${FENCELOCK_POSTGRES_BIN:-/usr/lib/postgresql/*/bin}/postgres"
debian_package prometheus command -v promtool
debian_package prometheus-node-exporter command -v prometheus-node-exporter
debian_package redis-server command -v "${FENCELOCK_REDIS_SERVER:-redis-server}"
debian_package zookeeper test -e "${FENCELOCK_ZOOKEEPER:-/usr/share/java/zookeeper.jar}"

tool kubernetes from_conda --no-deps kubernetes-server=1.34.3 etcd=3.4.16
tool kvrocks from_conda kvrocks=2.14.0
tool postgres-18 from_conda postgresql=18.6
tool redis-6.2 from_conda redis-server=6.2.6
tool redis-8 from_conda redis-server=8.8.0
tool valkey from_conda valkey-server=9.1.0

# For torture: after a crash, the servers of Debian's ZooKeeper 3.8.0 can have different nodes.
tool zookeeper-3.9 from_maven org.apache.zookeeper zookeeper 3.9.6 \
    io.dropwizard.metrics metrics-core 4.2.40 org.xerial.snappy snappy-java 1.1.10.12

# Tests that run as root start PostgreSQL as `nobody`, who may have no access to the checkout.
if [[ "$(id -u)" == 0 ]] && command -v setpriv >/dev/null &&
    ! setpriv --reuid=65534 --regid=65534 --clear-groups test -x "$ROOT"; then
    folders["postgres-18"]=/var/cache/fencelock/postgres-18
fi

# The builder runs the `go` on the PATH, and needs a newer one than our Go module does.
build_collector() {
    cd "$into" || return
    PATH="$TOOLS/go/bin:$PATH" GOTOOLCHAIN=auto \
        go run "go.opentelemetry.io/collector/cmd/builder@$1" --config "$ROOT/scripts/setup/tools/collector.yml"
}
tool collector build_collector v0.165.0 "$(cksum <scripts/setup/tools/collector.yml)"
