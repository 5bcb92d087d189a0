# Each target is a line or two; the longer work is in scripts/.
PARTS := test-python test-node test-c test-cli test-go test-jvm test-ruby test-kubernetes
.PHONY: help check demo setup test test-portable test-core test-rest $(PARTS) test-all search release-check rehearse generated model sim torture fuzz lint fmt bench docs install dist build-node gem clean

$(if $(shell command -v bash 2>/dev/null),,$(error the scripts need bash; install it, and try again))
$(if $(shell grep -l "$$(printf '\r')" scripts/*/*.sh 2>/dev/null),$(error the scripts have CRLF line ends; a new `git clone` has LF))

# Runs a command with the scripts' environment, which has cargo also right after rustup.
WITH_RUST = scripts/setup/require.sh rust cc && bash -c 'source scripts/common.sh && exec env "$$@"' make

help:
	@echo "make check       the core's format, clippy and unit tests, in less than a minute"
	@echo "make demo        eight processes share one counter file, without a server; one is killed"
	@echo "make test        the core, Python, Node, C and the command, on Redis and a file"
	@echo "make test-portable  the part of make test that it runs on macOS: Python, Node and C"
	@echo "make test-core   the verdict for a change of the core: make test, all backends, the model, the simulator, clippy"
	@echo "make test-rest   the rest of CI: format, lint, Go, the JVM, Ruby, other servers, the model, the docs' examples"
	@echo "make test-all    both, and other versions, the last release and torture; resumes where it stopped"
	@echo "make search      new seeds, injected delays, the model, fuzzing, the newest dependencies: SEED= SECONDS=600"
	@echo "make release-check  builds and installs the packages, tests Windows under wine, audits dependencies"
	@echo "make rehearse    the release workflow's jobs for Linux, with local registries: JOBS= runs only these"
	@echo "make generated   writes the WebAssembly modules again after a change of the core or of a dependency"
	@echo "make test-PART   one part alone: $(PARTS:test-%=%)"
	@echo "make model       ten million states of the scripts and the client's logic, and random paths"
	@echo "make sim         the client under simulated faults, for a minute: SECONDS=60 BACKEND= LOAD=PileUp; SEED= repeats one run"
	@echo "make torture     random faults on many processes for a minute: SECONDS=60 SEED= BACKEND=redis|postgres|file|… FAULTS= REPORT="
	@echo "make fuzz        parsers and the C interface: SECONDS=60 for each target, TARGETS=all"
	@echo "make docs        the manual and the API reference as a site with search, in target/site"
	@echo "make install     the C library, its headers and the program fencelock: PREFIX=/usr/local, DESTDIR=, LIBDIR="
	@echo "make dist        what is published, into dist/: wheel, npm packages, C library, crate, static command"
	@echo "make build-node  the Node package in node/"
	@echo "make gem         the Ruby gem, into dist/"
	@echo "make setup       installs what all tests need, and builds every package"
	@echo "make lint | fmt | bench | clean"

check:
	@scripts/test/quick.sh

demo:
	@scripts/setup/require.sh rust cc python
	@scripts/build/demo.sh
	@bash -c 'source scripts/common.sh && exec "$$VENV/bin/python" demo/demo.py'

setup:
	@scripts/build/all.sh

build-node:
	@scripts/build/node.sh

gem:
	@$(WITH_RUST) TARGET="$(TARGET)" scripts/release/dist.sh gem

RUN = scripts/test/run.sh $(if $(SEED),--seed $(SEED))

test:
	@scripts/setup/require.sh rust c23 python node redis
ifeq ($(shell uname -s),Linux)
	@$(RUN) $@
else
	@echo "== only the portable part runs here: Python, Node and C. The tests of the core and the command need Linux."
	@$(RUN) test-portable
endif

test-portable:
	@scripts/setup/require.sh rust c23 python node redis
	@$(RUN) $@

test-core test-rest release-check $(PARTS):
	@$(WITH_RUST) $(RUN) $@

test-all:
	@$(WITH_RUST) $(RUN) --resume $@

search:
	@$(WITH_RUST) SEARCH_SECONDS="$(SECONDS)" scripts/test/run.sh --seed $(or $(SEED),new) $@

rehearse:
	@scripts/release/rehearse.sh $(JOBS)

generated:
	@scripts/build/wasm.sh

model:
	@$(WITH_RUST) cargo run --locked --profile sim -p fencelock-model

# Only a mutated copy of the tree has the bugs.
SIM_WITH_BUGS = "$$(bash -c 'source scripts/common.sh && find_python')" scripts/test/planted_bugs.py sim
SIM = $(if $(BUG),$(SIM_WITH_BUGS),cargo run --locked --profile sim -p fencelock-sim --)
sim:
	@$(WITH_RUST) $(SIM) $(if $(SEED),--seed $(SEED)) $(if $(SECONDS),--seconds $(SECONDS)) \
		$(if $(BACKEND),--backend $(BACKEND)) $(if $(LOAD),--load $(LOAD)) $(if $(BUG),--bug $(BUG))

torture: setup
	@SECONDS_="$(SECONDS)" SEED="$(SEED)" BACKEND="$(BACKEND)" FAULTS="$(FAULTS)" REPORT="$(REPORT)" scripts/test/torture.sh

fuzz:
	@$(WITH_RUST) scripts/test/fuzz.sh $(or $(SECONDS),60) $(TARGETS)

lint:
	@scripts/lint/lint.sh

fmt:
	@scripts/lint/lint.sh --fix

bench:
	@scripts/setup/setup.sh all rails
	@FENCELOCK_PROFILE=release scripts/build/all.sh
	@$(WITH_RUST) cargo build --locked --quiet -p fencelock-testserver
	@$(WITH_RUST) .venv/bin/python bench/run.py $(OPTIONS)

docs:
	@scripts/build/site.sh

install:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" LIBDIR="$(LIBDIR)" scripts/install/c-library.sh --with-command

dist:
	@rm -rf dist
	@$(WITH_RUST) TARGET="$(TARGET)" scripts/release/dist.sh

clean:
	@scripts/clean.sh
