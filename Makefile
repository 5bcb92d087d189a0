# Each target a line or two; the longer work is in scripts/.
.PHONY: help check demo setup test test-all model torture fuzz lint fmt bench docs install dist build-node gem clean

help:
	@echo "make check     the core's format, clippy and unit tests, in less than a minute"
	@echo "make demo      eight processes share one counter file, without a server; one is killed"
	@echo "make test      lint and tests (sets up what they need first)"
	@echo "make test-all  make test, and the longer checks"
	@echo "make model     ten million states of the scripts and the client's logic, and random paths"
	@echo "make torture   random faults on many processes for a minute: SECONDS=60 SEED= BACKEND=redis|postgres|file|… FAULTS= REPORT="
	@echo "make fuzz      parsers and the C interface: SECONDS=60 for each target, TARGETS=all"
	@echo "make docs      docs/ as a site with search, in target/site"
	@echo "make install   the C library, its headers and the program fencelock: PREFIX=/usr/local, DESTDIR=, LIBDIR="
	@echo "make dist      what is published, into dist/: wheel, npm packages, C library, crate"
	@echo "make build-node  the Node package, for npm install ./node"
	@echo "make gem       the Ruby gem, into dist/"
	@echo "make lint | fmt | bench | setup | clean"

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

# An incremental build costs a fresh clone time, and saves it none.
test: export CARGO_INCREMENTAL ?= 0
test:
	@scripts/test/test.sh

test-all: test
	@scripts/test/all.sh

model:
	@cargo run --locked -p fencelock-model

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
