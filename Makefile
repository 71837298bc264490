# Each target installs what it needs.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
SHELL  := /bin/bash
PIP    := $(BIN)/python -m pip -q --disable-pip-version-check
INSTALL = scripts/environment.sh '$(PYTHON)' $(VENV)
INTO   := installed
SOURCE := pyproject.toml scripts/package/build_hook.py scripts/package/metadata_hook.py $(wildcard scripts/package/compile*) $(shell find src -name '*.py' -o -path '*/static/*')

# The development tools are installed without bytecode, so Python must be allowed to cache what it imports.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help help-all run demo install deb wheels artifacts \
	dev peers check docs proto lock screenshot clean \
	test test-long test-release test-platforms search coverage mutations \
	bench bench-archive bench-repair bench-scale bench-console

MAIN := run demo install deb dev peers check docs test test-long test-release test-platforms search bench clean help-all
DESCRIBE := s/^([a-z0-9-]+):[^\#]*\#\# /\1\t/p

help: ## list the main targets
	@for target in $(MAIN); do sed -nE "/^$$target:/$(DESCRIBE)" Makefile; done | expand -t 16

help-all: ## list all targets, also the stages of the release check, the platform tests and the search
	@sed -nE 's/^##@ (.*)/\n\1:/p; $(DESCRIBE)' $(MAKEFILE_LIST) | expand -t 19

##@ Build

# A clone that was moved or copied needs a new environment, and so does one that has used an older Python.
MOVED := $(shell [[ -s $(VENV)/.path && ! $$(<$(VENV)/.path) -ef $(VENV) ]] && echo moved)
MOVED += $(if $(wildcard $(VENV)/lib/python3.1[0-4]),moved)
.PHONY: moved

$(VENV)/.run: requirements/run.lock pyproject.toml $(MOVED)
	$(INSTALL) --require-hashes -r requirements/run.lock
	$(INSTALL) --no-deps --no-build-isolation -e .
	touch $@

# Runs what `make install` installed, unless the source is newer. On a terminal, the log is text for a person.
run: READABLE = $(if $(ETCD_LOG_FORMAT),,$(if $(MAKE_TERMERR), --log-format console))
run: $(VENV)/.run ## serve on 127.0.0.1:2379 with data in ./default.etcd
	exec $(if $(shell find $(SOURCE) -newer $(INTO)/bin/kvorum 2>&1),$(VENV),$(INTO))/bin/kvorum$(READABLE)

demo: $(VENV)/.run ## a cluster of three in the terminal, whose members you can kill; ARGS='--members 5' makes it five
	exec $(BIN)/kvorum demo $(ARGS)

install: dist/server ## install the compiled server with its own Python into installed/bin; INTO=/opt/kvorum chooses the directory
	dist/server/install-service --into $(INTO)

deb: dist/server ## write a package for Debian and Ubuntu on this architecture to dist
	scripts/package/deb.sh

# The package for this machine, with machine code of the modules that scripts/package/compiled_modules.txt lists.
dist/compiled: $(SOURCE) requirements/compile.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --require-hashes -r requirements/compile.lock
	HATCH_BUILD_HOOK_ENABLE_CUSTOM=1 $(PIP) wheel --no-deps --no-build-isolation -w $@.new .
	mv $@.new $@

dist/server-tools: requirements/server.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r $<
	mv $@.new $@

# The same, but for the Python of a server, and for any Linux with glibc 2.28.
dist/server-wheel: $(SOURCE) requirements/compile.lock $(wildcard requirements/conda-*) | dist/server-tools
	@echo 'Compiling takes several minutes.'
	scripts/package/server/build.sh wheel $@

dist/server: dist/server-wheel requirements/run.lock scripts/pages/man_pages.py LICENSE NOTICE \
		$(shell find scripts/package/server deploy -type f ! -name '*.pyc') | dist/server-tools
	scripts/package/server/build.sh tree $@ dist/server-wheel/*.whl

dist/unpacked: dist/compiled
	rm -rf $@ $@.new
	$(BIN)/python -m zipfile -e dist/compiled/*.whl $@.new
	mv $@.new $@

# auditwheel gives the compiled package the tag "manylinux", without which package indexes refuse it.
wheels: dist/server-wheel ## write two packages to dist: one for any machine, and one compiled for this kind of machine
	$(PIP) install --require-hashes -r requirements/wheels.lock
	rm -f dist/*.whl
	$(PIP) wheel --no-deps --no-build-isolation -w dist .
	PATH=$(BIN):$$PATH auditwheel repair -w dist dist/server-wheel/*.whl

artifacts: $(VENV)/.run ## write the archive of a server, the sdist, both wheels, the Debian package, the chart and their checksums to dist/artifacts
	scripts/package/artifacts.sh $(ARGS)

##@ Develop

$(VENV)/.dev: requirements/dev.lock pyproject.toml $(MOVED) | $(VENV)/.run
	$(INSTALL) --no-compile --require-hashes -r requirements/dev.lock
	touch $@

dev: $(VENV)/.run $(VENV)/.dev ## install kvorum and the development tools into .venv, without compiling

peers: ## install programs for some tests and benchmarks, with apt-get (needs root)
	scripts/peers.sh

check: $(VENV)/.run $(VENV)/.dev ## formatter, linter, type checker, tidy test, and whether the version fits the source
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-cache
	$(BIN)/mypy
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin src
	$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32 src/kvorum/client src/kvorum/console src/kvorum/tools/ctl
	$(BIN)/python -m pytest -n 2 -m tidy tests/test_tidy.py tests/guards/test_version.py

dist/sphinx: requirements/docs.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --no-compile --require-hashes --target $@.new -r requirements/docs.lock
	mv $@.new $@

docs: dist/sphinx $(VENV)/.run $(VENV)/.dev ## build the manual as a site, with search and the Python reference: dist/site/index.html
	PYTHONPATH=$(CURDIR)/dist/sphinx $(BIN)/python scripts/pages/build_site.py

proto: $(VENV)/.run $(VENV)/.dev ## regenerate src/kvorum/proto/*_pb2.py
	$(BIN)/python scripts/protoc.py

lock: ## pin the newest allowed versions of all dependencies
	PYTHON=$(PYTHON) scripts/lock.sh

# Playwright has 130 MB, so it is not among the development tools.
dist/browser: requirements/browser.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r requirements/browser.lock
	mv $@.new $@

screenshot: dist/browser $(VENV)/.dev ## write docs/images again, and pictures of all pages to dist/screenshots (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(BIN)/python -m tests.system.browser.screenshot

clean: ## remove everything that these targets made
	rm -rf $(VENV) installed dist .ecosystem default.etcd bench/out

##@ Test

# Six workers on two cores: members often wait for elections, leases and disks. More would take longer, because
# each worker imports all tests and starts members of its own.
WORKERS := -n 6 --dist worksteal
PYTEST  := $(BIN)/python -m pytest $(WORKERS)

# Tests are selected by the markers in pyproject.toml. ONLY='not long' narrows a selection.
marked = -m '$(if $(ONLY),($(1)) and ($(ONLY)),$(1))'
# The tests with the markers $(1), or all tests in TESTS, for a second run in another environment.
again = $(call marked,not slow and not tidy$(if $(TESTS),,$(if $(1), and ($(1))))) $(TESTS)

# The quick tests wait little, so three workers keep two cores busy.
test: $(VENV)/.run $(VENV)/.dev ## the quick tests; about two minutes on two cores
	$(BIN)/python -m pytest -n 3 --dist worksteal -m 'not slow and not long and not tidy'

test-long: $(VENV)/.run $(VENV)/.dev ## the other tests that CI runs; twenty minutes or more
	$(PYTEST) $(call marked,long and not slow)

test-release: $(VENV)/.run $(VENV)/.dev ## the release check, with fixed seeds; repeats only the stages whose files have changed
	$(BIN)/python -m tests.release_runner $(SEED:%=--seed %) $(ARGS)

test-platforms: $(VENV)/.run $(VENV)/.dev ## other systems, real hosts and the ecosystem, for hours; ARGS='--only test-deb' runs a part
	$(BIN)/python -m tests.release_runner --kind platforms $(SEED:%=--seed %) $(ARGS)

search: $(VENV)/.run $(VENV)/.dev ## look for faults with new seeds for an hour, or for MINUTES=10
	$(BIN)/python -m tests.release_runner --kind search $(MINUTES:%=--minutes %) $(SEED:%=--seed %) $(ARGS)

dist/coverage-tools dist/mutations-tools: dist/%-tools: requirements/%.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-deps --no-compile --require-hashes --target $@.new -r $<
	mv $@.new $@

COVERAGE := PYTHONPATH=$(CURDIR)/dist/coverage-tools $(BIN)/python -m coverage

# scripts/measuring starts coverage.py in each process. The report is also written if a test fails.
coverage: export COVERAGE_FILE := $(CURDIR)/dist/coverage/data
coverage: dist/coverage-tools $(VENV)/.dev ## the lines and branches that no test reaches: dist/coverage/index.html; TESTS=tests/raft runs a part
	rm -rf dist/coverage
	COVERAGE_PROCESS_START=$(CURDIR)/pyproject.toml PYTHONPATH=$(CURDIR)/scripts/measuring:$(CURDIR)/dist/coverage-tools \
		$(PYTEST) $(call again); status=$$?; \
		$(COVERAGE) combine -q && $(COVERAGE) html $(ARGS) && $(COVERAGE) report $(ARGS) && exit $$status

mutations: dist/mutations-tools $(VENV)/.dev ## plant 100 bugs in a copy of the source, and count those that tests find; SEED=2 draws others
	PYTHONHASHSEED=0 PYTHONPATH=$(CURDIR)/dist/mutations-tools $(BIN)/python -u scripts/measuring/mutations.py \
		$(TESTS) $(SEED:%=--seed %) $(ARGS)

##@ Benchmarks

dist/kubernetes:
	rm -rf $@.new
	micromamba create -q -y -p $(CURDIR)/$@.new -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34
	mv $@.new $@

# Without conda-forge, the benchmark leaves out the compiled build, and without micromamba the API server.
bench: $(VENV)/.run $(VENV)/.dev ## compare Kvorum with etcd 3.7 (needs make peers); ARGS=--help shows the options
	scripts/peers.sh bench
	-$(MAKE) dist/kubernetes
	-$(MAKE) dist/server
	$(BIN)/python -m $(if $(ARGS),bench $(ARGS),bench.everything)

bench-archive: dist/server $(VENV)/.dev ## the cost of --archive-url, and the speed of a restore (needs make peers)
	$(BIN)/python -m bench.archive

bench-repair: dist/server $(VENV)/.dev ## the cost of a scrub, and the return of a wiped member (needs h2load)
	$(BIN)/python -m bench.repair $(ARGS)

bench-scale: dist/server $(VENV)/.dev ## time and heap of start, scrub and repair at 2 GB and 20 GB (needs 45 GB of disk)
	$(BIN)/python -m bench.scale $(ARGS)

bench-console: dist/browser $(VENV)/.dev ## the pages of the console with a million keys, and their cost (needs chromium and h2load)
	PYTHONPATH=$(CURDIR)/dist/browser $(BIN)/python -m bench.console

# The builds of the image and of the Debian package copy this file without the tests.
-include tests/release_runner/stages.mk
