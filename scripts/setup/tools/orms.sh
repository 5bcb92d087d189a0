# The ORMs and database drivers that the examples in docs/examples/postgres run with. Sourced by tool.sh.
# shellcheck shell=bash disable=SC2154 # tool.sh sets `into`.

# The argument of the next two functions is a checksum of the files that they read.

# node-postgres and Prisma in `$into/node_modules`, and Prisma's contract in `$into/schema.json`.
install_node_orms() (
    cp docs/examples/postgres/{package.json,package-lock.json,schema.prisma,prisma.config.ts} "$into"
    cd "$into" || return
    npm ci --silent --ignore-scripts --no-audit --no-fund
    # Prisma would report its use.
    DO_NOT_TRACK=1 CHECKPOINT_DISABLE=1 quiet node_modules/.bin/prisma contract emit
)
tool node-orms install_node_orms "$(cat docs/examples/postgres/{package-lock.json,schema.prisma,prisma.config.ts} | cksum)"

# Hibernate, Spring and the JDBC driver in `$into/lib`.
install_jvm_orms() {
    cp docs/examples/postgres/pom.xml "$into"
    copy_maven_dependencies
}
tool jvm-orms install_jvm_orms "$(cksum <docs/examples/postgres/pom.xml)"

# A folder for PYTHONPATH. In .venv, psycopg2 would be a second driver for all other tests.
install_psycopg2() { pip_install --quiet --no-compile --target "$into" "$1"; }
tool psycopg2 install_psycopg2 psycopg2-binary==2.9.13
