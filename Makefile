# Each target is a line or two; the longer work is in scripts/.
PARTS := test-core test-python test-node test-c test-cli test-go test-jvm test-ruby test-kubernetes
.PHONY: help check demo setup test test-rest $(PARTS) test-all model sim torture fuzz lint fmt bench docs install dist build-node gem clean

help:
	@echo "make check       the core's format, clippy and unit tests, in less than a minute"
	@echo "make demo        eight processes share one counter file, without a server; one is killed"
	@echo "make test        the core, Python, Node, C and the command, on Redis and a file: SEED= KEEP_GOING=1"
	@echo "make test-rest   the rest of CI: lint, Go, the JVM, Ruby, other servers, the model, the docs' examples"
	@echo "make test-all    both, and the long checks before a release"
	@echo "make test-PART   one part alone: $(PARTS:test-%=%)"
	@echo "make model       ten million states of the scripts and the client's logic, and random paths"
	@echo "make sim         the client under simulated faults, for a minute: SECONDS=60 BACKEND=; SEED= repeats one run"
	@echo "make torture     random faults on many processes for a minute: SECONDS=60 SEED= BACKEND=redis|postgres|file|… FAULTS= REPORT="
	@echo "make fuzz        parsers and the C interface: SECONDS=60 for each target, TARGETS=all"
	@echo "make docs        docs/ as a site with search, in target/site"
	@echo "make install     the C library, its headers and the program fencelock: PREFIX=/usr/local, DESTDIR=, LIBDIR="
	@echo "make dist        what is published, into dist/: wheel, npm packages, C library, crate"
	@echo "make build-node  the Node package, for npm install ./node"
	@echo "make gem         the Ruby gem, into dist/"
	@echo "make setup       installs what all tests need, and builds every package"
	@echo "make lint | fmt | bench | clean"

check:
	@scripts/test/quick.sh

demo:
	@FENCELOCK_PROFILE=$${FENCELOCK_PROFILE:-quick} scripts/build/python.sh
	@.venv/bin/python demo/demo.py

setup:
	@scripts/build/all.sh

build-node:
	@scripts/build/node.sh

gem:
	@TARGET="$(TARGET)" scripts/release/dist.sh gem

# Incremental compilation only slows down a build in a fresh clone.
test test-rest: export CARGO_INCREMENTAL ?= 0
test test-rest $(PARTS):
	@scripts/test/run.sh $(if $(SEED),--seed $(SEED)) $(if $(filter-out 0,$(KEEP_GOING)),--keep-going) $(if $(TALLY),--tally $(TALLY)) $@

test-all:
	@.ci/run
	@scripts/test/all.sh

model:
	@cargo run --locked -p fencelock-model

sim:
	@cargo run --locked --profile sim -p fencelock-sim -- $(if $(SEED),--seed $(SEED)) $(if $(SECONDS),--seconds $(SECONDS)) \
		$(if $(BACKEND),--backend $(BACKEND)) $(if $(BUG),--bug $(BUG))

torture: setup
	@SECONDS_="$(SECONDS)" SEED="$(SEED)" BACKEND="$(BACKEND)" FAULTS="$(FAULTS)" REPORT="$(REPORT)" scripts/test/torture.sh

fuzz: setup
	@scripts/test/fuzz.sh $(or $(SECONDS),60) $(TARGETS)

lint:
	@scripts/lint/lint.sh

fmt:
	@scripts/lint/lint.sh --fix

bench:
	@scripts/setup/setup.sh all rails
	@FENCELOCK_PROFILE=release scripts/build/all.sh
	@cargo build --locked --quiet -p fencelock-testserver
	@.venv/bin/python bench/run.py

docs:
	@scripts/build/site.sh

install:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" LIBDIR="$(LIBDIR)" scripts/install/c-library.sh
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" scripts/install/command.sh

dist:
	@rm -rf dist
	@TARGET="$(TARGET)" scripts/release/dist.sh

clean:
	@scripts/clean.sh
