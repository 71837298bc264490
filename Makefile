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

.PHONY: help run demo install deb wheels artifacts \
	dev peers check docs proto lock screenshot clean \
	test test-long test-release test-platforms search test-recorded test-upgrades test-browser-slow \
	coverage mutations test-compiled test-guides test-portable test-types test-browser \
	test-arm64 test-artifacts test-deb test-machines test-sanitized test-stress \
	slow sim sim-seeds sim-model differential soak power-cuts damage ecosystem test-kubernetes test-helm test-hosts test-network test-windows \
	bench bench-archive bench-repair bench-scale bench-console

##@ Build

FIRST := run demo install dev peers check test test-long test-release bench
DESCRIBE := s/^([a-z0-9-]+):[^\#]*\#\# /\1\t/p

help: ## list the targets
	@echo 'Start here:'
	@for target in $(FIRST); do sed -nE "/^$$target:/$(DESCRIBE)" Makefile; done | expand -t 17
	@sed -nE '$(FIRST:%=/^%:/d;) s/^##@ (.*)/\n\1:/p; $(DESCRIBE)' Makefile | expand -t 17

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

screenshot: dist/browser $(VENV)/.dev ## write docs/images again, and pictures of all pages to dist/screenshots (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(BIN)/python -m tests.system.release.browser.screenshot

clean: ## remove everything that these targets made
	rm -rf $(VENV) installed dist .ecosystem default.etcd bench/out

##@ Parts of the tests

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
	$(BIN)/python -m tests.release $(SEED:%=--seed %) $(ARGS)

test-platforms: $(VENV)/.run $(VENV)/.dev ## other systems, real hosts and the ecosystem, for hours; ARGS='--only test-deb' runs a part
	$(BIN)/python -m tests.release --kind platforms $(SEED:%=--seed %) $(ARGS)

search: $(VENV)/.run $(VENV)/.dev ## look for faults with new seeds for an hour, or for MINUTES=10
	$(BIN)/python -m tests.release --kind search $(MINUTES:%=--minutes %) $(SEED:%=--seed %) $(ARGS)

test-recorded: $(VENV)/.run $(VENV)/.dev ## repeat the findings of earlier searches, from tests/release/recorded_seeds.txt
	$(PYTEST) -n 2 -m recorded tests/release/test_recorded_seeds.py

test-upgrades: $(VENV)/.run $(VENV)/.dev ## the files of earlier releases, and clusters of mixed releases, as far as CI leaves them out
	$(PYTEST) -n 3 $(call marked,slow and upgrade) tests/system/release/upgrades

# The compiled modules run instead of the source, because PYTHONPATH comes first. Python's debug allocator
# ends a process that has written outside a block, and overwrites freed blocks, so that their use is noticed.
test-compiled: dist/unpacked $(VENV)/.dev ## test and test-long with compiled modules; TESTS=tests/raft runs a part
	PYTHONMALLOC=debug PYTHONPATH=$(CURDIR)/dist/unpacked $(PYTEST) $(call again,not interpreted)

test-stress: $(VENV)/.run $(VENV)/.dev ## the quick tests in a random order, beside eight busy processes; SEED=1 fixes the order
	trap 'kill $$(jobs -p)' EXIT; for _ in {1..8}; do yes >/dev/null & done; \
	PYTEST_ADDOPTS=--random-order-seed=$(or $(SEED),$(shell echo $$RANDOM)) make test

# The web frameworks of examples/services, and gevent; Patroni; and PyPI's renderer. Only slow tests use them.
dist/examples dist/patroni dist/twine: dist/%: requirements/%.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r $<
	mv $@.new $@

dist/coredns:
	rm -rf $@.new
	micromamba create -q -y -p $(CURDIR)/$@.new --override-channels -c conda-forge coredns=1.8
	mv $@.new $@

# Without micromamba or root, the guides that need CoreDNS or PostgreSQL are left out.
test-guides: dist/server dist/examples dist/patroni $(VENV)/.run $(VENV)/.dev ## the guides, examples and packages that CI leaves out
	-$(MAKE) dist/coredns
	-scripts/peers.sh guides
	$(PYTEST) -n 4 $(call marked,slow and guide)

# tests/system/platforms/portable hides what other systems lack, so that the fallbacks run.
test-portable: $(VENV)/.run $(VENV)/.dev ## the tests that touch the system, without what only Linux has
	PYTHONPATH=$(CURDIR)/tests/system/platforms/portable $(PYTEST) $(call again,portable)
	$(if $(TESTS),,$(PYTEST) -n 0 -m slow tests/system/platforms/portable/test_semaphores.py)

# The compiled package with AddressSanitizer. The checks cause false warnings, hence -w.
dist/sanitized: $(SOURCE) requirements/compile.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --require-hashes -r requirements/compile.lock
	CC=gcc CFLAGS='-fsanitize=address -fno-omit-frame-pointer -fno-strict-overflow -w' HATCH_BUILD_HOOK_ENABLE_CUSTOM=1 \
		$(PIP) wheel --no-deps --no-build-isolation -w $@.new .
	$(BIN)/python -m zipfile -e $@.new/*.whl $@.new
	rm $@.new/*.whl
	mv $@.new $@

test-sanitized: dist/sanitized $(VENV)/.dev ## AddressSanitizer in real clusters, and mutated inputs for both builds (needs gcc); SEED=2 draws others
	KVORUM_TEST_SEED=$(SEED) $(BIN)/python -m pytest -n 2 -m sanitized tests/system/release/sanitized $(ARGS)

# basedpyright is pyright with its own Node.js, so it downloads nothing when it runs. It has 280 MB.
dist/pyright: requirements/types.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --no-compile --require-hashes --target $@.new -r requirements/types.lock
	mv $@.new $@

test-types: dist/pyright $(VENV)/.dev ## what mypy and pyright say about programs that use the package
	PYTHONPATH=$(CURDIR)/dist/pyright $(BIN)/python -m pytest tests/system/release/types

# Playwright has 130 MB, so it is not among the development tools.
dist/browser: requirements/browser.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r requirements/browser.lock
	mv $@.new $@

test-browser: dist/browser $(VENV)/.dev ## the pages of the console (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(PYTEST) -n 2 tests/system/release/browser $(ARGS)

test-browser-slow: dist/browser $(VENV)/.dev ## the costliest tests of these pages
	PYTHONPATH=$(CURDIR)/dist/browser $(PYTEST) -n 2 -m slow tests/system/release/browser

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

##@ Suites of the search

slow: dist/examples $(VENV)/.run $(VENV)/.dev ## the slow tests, and property tests with all their examples
	scripts/peers.sh bench
	scripts/peers.sh stores
	KVORUM_TEST_ALL_EXAMPLES=1 $(PYTEST) -n 3 \
		$(call marked,(slow or hypothesis) and not (arm64 or guide or helm or kubernetes or network or recorded or sanitized or upgrade))

# SEED is the first of $(1) seeds. `make search` draws a new one.
seeds = --seeds $$(($(SEED) + 0))..$$(($(SEED) + $(1) - 1))

sim: sim-seeds sim-model ## sim-seeds and sim-model

sim-seeds: $(VENV)/.run $(VENV)/.dev ## a thousand simulated clusters with faults, and 600 with failing disks or an operator
	$(BIN)/python -m tests.sim $(call seeds,1000) --processes 2
	$(BIN)/python -m tests.sim $(call seeds,10) --set link_bytes_per_second=125000 --processes 2
	$(BIN)/python -m tests.sim --repair $(call seeds,200) --processes 2
	$(BIN)/python -m tests.sim --defaults $(call seeds,200) --processes 2
	$(BIN)/python -m tests.sim.operator $(call seeds,100) --processes 2
	$(BIN)/python -m tests.sim.operator --paired $(call seeds,100) --processes 2

sim-model: $(VENV)/.run $(VENV)/.dev ## the model checker, with up to three events
	for events in 1 2 3; do $(BIN)/python -m tests.sim.repair_model --events $$events || exit; done
	$(BIN)/python -m tests.sim.repair_model --defaults --events 1
	$(BIN)/python -m tests.sim.repair_model --defaults --events 2 --reduced --no-groups --no-idle --no-links --no-compaction

differential: $(VENV)/.run $(VENV)/.dev ## send the same random requests to etcd and Kvorum, and compare the responses; PROGRAMS=20 is a short run
	$(BIN)/python -m tests.system.search.differential $(subst ..,-,$(call seeds,$(or $(PROGRAMS),400)))
	$(BIN)/python -m tests.system.search.differential_v2 $(call seeds,$(or $(PROGRAMS),200))

soak: $(VENV)/.run $(VENV)/.dev ## ten minutes of real clusters under load: killed, paused, damaged, moved, and with all jobs near the quota
	$(BIN)/python -m tests.system.search.soak --minutes 10 $(SEED:%=--seed %) $(ARGS)

power-cuts: $(VENV)/.run $(VENV)/.dev ## a quarter of an hour of power cuts on real file systems (needs root, FUSE and loop devices)
	$(BIN)/python -m tests.system.search.power $(SEED:%=--seed %) $(ARGS)

damage: $(VENV)/.run $(VENV)/.dev ## 1,000 trials that each damage one place of a member's files, and follow the remedy
	PYTHONPATH=$(CURDIR)/tests/system/search/damage/short_log $(BIN)/python -m tests.system.search.damage $(SEED:%=--seed %) $(ARGS)

##@ Programs, hosts and networks

ecosystem: $(VENV)/.run $(VENV)/.dev ## real programs that use etcd: clients in five languages, Kubernetes, Patroni and others
	$(BIN)/python -m tests.system.platforms.ecosystem

dist/kubernetes:
	rm -rf $@.new
	micromamba create -q -y -p $(CURDIR)/$@.new -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34
	mv $@.new $@

test-kubernetes: dist/kubernetes $(VENV)/.dev ## the guide "Kubernetes on Kvorum" (needs micromamba, and make peers with Go)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m kubernetes

test-helm: dist/kubernetes $(VENV)/.dev ## the Helm chart with a real API server and controllers (needs micromamba and make peers)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m helm

test-hosts: dist/kubernetes $(VENV)/.dev ## deploy/ under real systemd and a real kubelet, in a QEMU guest (needs root on Debian, micromamba and make peers)
	PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m tests.system.platforms.hosts $(ARGS)

test-deb: $(VENV)/.run $(VENV)/.dev ## the package, its unit and the guides with real packages, in containers with Debian 12 and 13 (needs root and debootstrap)
	$(BIN)/python -m pytest --timeout=3600 $(patsubst %,tests/system/platforms/hosts/test_%.py,package service mounts migration guides) $(ARGS)

test-artifacts: dist/server dist/twine dist/kubernetes $(VENV)/.dev ## the files of make artifacts, also as upgrades of the last release (needs root on Debian 12, debootstrap and make peers)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest --timeout=3600 tests/system/platforms/hosts/test_{archive,artifacts}.py $(ARGS)

test-machines: $(VENV)/.run $(VENV)/.dev ## make run and make test on bare Debian 12 and 13, with unusual settings (needs root, debootstrap and micromamba)
	$(BIN)/python -m pytest --timeout=3600 tests/system/platforms/hosts/test_two_commands.py $(ARGS)

test-network: $(VENV)/.run $(VENV)/.dev ## clusters with TLS in network namespaces, with slow links and dropped packets (needs make peers)
	CI=true $(PYTEST) -n 2 -m network $(ARGS)

dist/arm64/python: scripts/arm64_python.sh requirements/run.lock $(MOVED) | $(VENV)/.run
	rm -rf $(@D)
	scripts/arm64_python.sh $(BIN)/python $(@D)

test-arm64: dist/arm64/python $(VENV)/.dev ## an emulated ARM64 member among native ones, and the files of both (needs qemu-user on Debian, and micromamba)
	CI=true $(BIN)/python -m pytest -m arm64 tests/system/platforms/architectures

# Python for Windows, with the packages that the client and the console need.
dist/windows: | $(VENV)/.run
	rm -rf $@ $@.new
	micromamba create -q -y -p $@.new --platform win-64 -c conda-forge python=3.15
	$(PIP) install --platform win_amd64 --only-binary=:all: \
		--target $@.new/Lib/site-packages hpack httptools protobuf
	mv $@.new $@

# Wine's server is started here, because it would otherwise inherit the stderr that a test checks, and write to it.
test-windows: export WINEPREFIX := $(CURDIR)/dist/wine
test-windows: export WINEDEBUG := -all
test-windows: dist/windows $(VENV)/.dev ## the tests for Windows (needs wine and micromamba)
	mkdir -p $$WINEPREFIX
	trap 'wineserver --kill' EXIT; wineserver --persistent && wine winecfg -v win10 && \
	WINDOWS_PYTHON=$(CURDIR)/dist/windows/python.exe PYTHONPATH=Z:$(CURDIR)/src $(BIN)/python -m pytest -m windows

##@ Benchmarks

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
