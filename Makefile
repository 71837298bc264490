# Each target installs what it needs.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
SHELL  := /bin/bash
PIP    := $(BIN)/python -m pip -q --disable-pip-version-check
INSTALL = scripts/environment.sh '$(PYTHON)' $(VENV)
INTO   := installed
SOURCE := pyproject.toml scripts/compile_modules.py scripts/compiled_modules.txt $(shell find src -name '*.py' -o -path '*/static/*')

# The development tools are installed without bytecode, so Python must be allowed to cache what it imports.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help run demo install wheels \
	dev peers check docs reference proto lock screenshot clean \
	test test-long test-compiled test-guides test-portable test-lowest test-types test-browser \
	test-debian test-newest \
	slow sim differential soak power-cuts damage ecosystem test-kubernetes test-helm test-hosts test-network test-windows \
	bench bench-archive bench-repair bench-scale bench-console

##@ Run and install

help: ## list the targets
	@sed -nE 's/^##@ (.*)/\n\1:/p; s/^([a-z-]+):[^#]*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 17

# A clone that was moved or copied needs a new environment.
MOVED := $(shell [[ -s $(VENV)/.path && ! $$(<$(VENV)/.path) -ef $(VENV) ]] && echo moved)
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

install: $(VENV)/.run ## install kvorum into installed/bin, compiled if possible; INTO=/opt/kvorum chooses the directory
	scripts/install.sh $(INTO)

# The package for this machine, with machine code of the modules that scripts/compiled_modules.txt lists.
dist/compiled: $(SOURCE) requirements/compile.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --require-hashes -r requirements/compile.lock
	HATCH_BUILD_HOOK_ENABLE_CUSTOM=1 $(PIP) wheel --no-deps --no-build-isolation -w $@.new .
	mv $@.new $@

dist/unpacked: dist/compiled
	rm -rf $@ $@.new
	$(BIN)/python -m zipfile -e dist/compiled/*.whl $@.new
	mv $@.new $@

# auditwheel gives the compiled package the tag "manylinux", without which package indexes refuse it.
wheels: dist/compiled ## write two packages to dist: one for any machine, and one compiled for this kind of machine
	$(PIP) install --require-hashes -r requirements/wheels.lock
	rm -f dist/*.whl
	$(PIP) wheel --no-deps --no-build-isolation -w dist .
	PATH=$(BIN):$$PATH auditwheel repair -w dist dist/compiled/*.whl

##@ Develop

$(VENV)/.dev: requirements/dev.lock pyproject.toml $(MOVED) | $(VENV)/.run
	$(INSTALL) --no-compile --require-hashes -r requirements/dev.lock
	touch $@

dev: $(VENV)/.run $(VENV)/.dev ## install kvorum and the development tools into .venv, without compiling

peers: ## install programs for some tests and benchmarks, with apt-get (needs root)
	scripts/peers.sh

check: $(VENV)/.run $(VENV)/.dev ## formatter, linter, type checker and tidy test
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-cache
	$(BIN)/mypy
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin src
	$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32 src/kvorum/client src/kvorum/console src/kvorum/tools/ctl
	$(BIN)/python -m pytest tests/test_tidy.py

dist/sphinx: requirements/docs.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --no-compile --require-hashes --target $@.new -r requirements/docs.lock
	mv $@.new $@

docs: dist/sphinx $(VENV)/.run $(VENV)/.dev ## build the manual as a site, with search and the Python reference: dist/site/index.html
	PYTHONPATH=$(CURDIR)/dist/sphinx $(BIN)/python scripts/build_site.py

reference: docs ## the same site in dist/reference, where the Python reference is docs/python/index.html
	rm -rf dist/reference
	cp -r dist/site dist/reference

proto: $(VENV)/.run $(VENV)/.dev ## regenerate src/kvorum/proto/*_pb2.py
	$(BIN)/python scripts/protoc.py

lock: ## pin the newest allowed versions of all dependencies
	PYTHON=$(PYTHON) scripts/lock.sh

screenshot: dist/browser $(VENV)/.dev ## write docs/images again, and pictures of all pages to dist/screenshots (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(BIN)/python -m tests.system.browser.screenshot

clean: ## remove everything that these targets made
	rm -rf $(VENV) installed dist .ecosystem default.etcd bench/out

##@ Tests that CI covers

# Six workers on two cores: members often wait for elections, leases and disks. More would take longer, because
# each worker imports all tests and starts members of its own.
WORKERS := -n 6 --dist worksteal
PYTEST  := $(BIN)/python -m pytest $(WORKERS)

# The test files below the paths $(1), without those that match the patterns $(2). Both are relative to tests.
files = $(filter-out $(addprefix tests/,$(2)),$(sort $(shell find $(addprefix tests/,$(1)) -name 'test_*.py')))

# A test that needs more than about a third of a second of CPU time has the marker `long`. The others wait little,
# so three workers keep two cores busy.
test: $(VENV)/.run $(VENV)/.dev ## the quick tests; about two minutes on two cores
	$(BIN)/python -m pytest -n 3 --dist worksteal -m 'not slow and not long' --ignore tests/test_tidy.py

test-long: $(VENV)/.run $(VENV)/.dev ## the tests that `make test` leaves out, except slow ones; ten to twenty minutes
	$(PYTEST) -m 'long and not slow'

# The compiled modules run instead of the source, because PYTHONPATH comes first.
COMPILED := raft storage/wal storage/mvcc state/apply proto base runtime \
	net/grpc net/http1 net/http2 net/test_listener.py api/http api/json member server \
	$(addprefix storage/v2/test_, apply.py dump.py hub.py member.py request.py store.py) \
	api/v2/test_key_request.py api/v2/test_users.py api/v3/test_kv_checks.py api/load \
	$(addprefix state/auth/test_, store.py lease_keys.py tokens.py) system/e2e/test_auth.py \
	state/lease state/watch system/cluster/test_failures.py console/test_served.py
test-compiled: TESTS := $(addprefix tests/, $(COMPILED) system/docs/test_pages.py::test_the_simulator_as_a_teacher)
test-compiled: dist/unpacked $(VENV)/.dev ## compile, and run the tests of the compiled modules and of the packages
	PYTHONPATH=$(CURDIR)/dist/unpacked $(PYTEST) $(TESTS)
	$(BIN)/python -m pytest -m slow tests/system/docs/test_wheels.py -k 'both_packages or compiles or a_minute'

# The web frameworks of examples/services, and gevent. Only slow tests use them.
dist/examples: requirements/examples.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r requirements/examples.lock
	mv $@.new $@

test-guides: dist/examples $(VENV)/.run $(VENV)/.dev ## the slow tests of the guides, of the installation, and of the client with each etcd
	$(PYTEST) -n 4 -m slow -k 'not both_packages and not compiles and not a_minute$(if $(WITHOUT), and not $(WITHOUT))' \
		$(addprefix tests/, client etcd3 console system/docs cluster/discovery system/operating/test_docs.py)

# tests/system/portable hides what other systems lack, so that the fallbacks run.
# The tests of scheduling and of the garbage collector are costly, and reach no further fallback.
PORTABLE = $(call files, storage/wal telemetry storage/snapshot runtime member server \
	system/cluster/test_failures.py, server/test_long_% runtime/test_garbage.py)
test-portable: TESTS = $(PORTABLE)
test-portable: $(VENV)/.run $(VENV)/.dev ## the tests that touch the system, without what only Linux has
	PYTHONPATH=$(CURDIR)/tests/system/portable $(PYTEST) $(TESTS)

# The packages in dist/lowest are used instead of those in .venv, because PYTHONPATH comes first.
dist/lowest: pyproject.toml | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --target $@.new $$($(BIN)/python scripts/lowest_versions.py)
	mv $@.new $@

LOWEST := proto storage/mvcc/test_backend.py storage/wal/test_writer.py \
	net/http1/test_http1.py api/json/test_websocket.py net/tls/test_clients.py state/auth/test_tokens.py \
	state/auth/test_passwords.py cluster/discovery/test_dns.py config/test_config.py api/v2/test_recovery.py \
	client/test_calls.py cluster/peer/test_host_names.py
test-lowest: TESTS := $(addprefix tests/, $(LOWEST))
test-lowest: dist/lowest $(VENV)/.dev ## some tests with the oldest versions of all dependencies that pyproject.toml allows
	PYTHONPATH=$(CURDIR)/dist/lowest $(PYTEST) $(TESTS)

# Make the target an environment like .venv, for the Python $(1). Debian's may lack pip, so that of .venv installs.
define environment
$(1) -m venv --clear --without-pip $(@D)
$(PIP) --python $(@D) install --no-compile --require-hashes -r requirements/dev.lock
$(PIP) --python $(@D) install --no-deps --no-build-isolation -e .
endef

dist/debian/.dev: requirements/dev.lock pyproject.toml | $(VENV)/.run
	$(call environment,/usr/bin/python3)
	$(PIP) --python $(@D) install --no-compile --no-warn-conflicts $$($(BIN)/python scripts/lowest_versions.py)
	touch $@

DEBIAN = $(call files, $(LOWEST) net/tls client config api/v2 base cluster/test_rules.py, \
	$(addprefix client/test_, failover.py forks.py large_answers.py) client/recipes/test_queue.py)
test-debian: TESTS = $(DEBIAN)
test-debian: dist/debian/.dev ## test-lowest, TLS, the client, flags and the v2 API on /usr/bin/python3, which is 3.11.2 on Debian 12
	@dist/debian/bin/python -m pytest $(WORKERS) $(TESTS)

# The last version among the classifiers. python-gil excludes the free-threaded build.
dist/newest/.dev: RELEASE = $(lastword $(shell sed -nE 's/.*Python :: (3\.[0-9]+).*/\1/p' pyproject.toml))
dist/newest/.dev: requirements/dev.lock pyproject.toml | $(VENV)/.run
	rm -rf dist/python
	micromamba create -q -y -p $(CURDIR)/dist/python --override-channels -c conda-forge python=$(RELEASE) python-gil
	$(call environment,dist/python/bin/python)
	touch $@

NEWEST = $(PORTABLE) $(call files, net/tls client embed, embed/test_peers.py)
test-newest: TESTS = $(NEWEST)
test-newest: dist/newest/.dev ## test-portable, TLS, the client and embedded members on the newest supported Python (needs micromamba)
	@PYTHONPATH=$(CURDIR)/tests/system/portable dist/newest/bin/python -m pytest $(WORKERS) $(TESTS)

# These files have tests that the compiled build or the fallbacks leave out.
PARTLY = $(shell grep -rlE 'needs_(interpreted_modules|etcds_locks)' tests --include 'test_*.py')
# These must also run as most users do: with the locks and syncs of Linux, and with the pinned dependencies.
PARTLY += $(call files, embed storage/snapshot client/test_forks.py $(LOWEST))
COVERED = $(filter-out $(PARTLY), $(call files, $(COMPILED)) $(DEBIAN) $(NEWEST))
# With REST=1, test and test-long leave out what test-compiled, test-debian and test-newest run.
test test-long: export PYTEST_ADDOPTS += $(if $(REST),$(addprefix --ignore=,$(COVERED)))

# basedpyright is pyright with its own Node.js, so it downloads nothing when it runs. It has 280 MB.
dist/pyright: requirements/types.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --no-compile --require-hashes --target $@.new -r requirements/types.lock
	mv $@.new $@

test-types: dist/pyright $(VENV)/.dev ## what mypy and pyright say about programs that use the package
	PYTHONPATH=$(CURDIR)/dist/pyright $(BIN)/python -m pytest tests/system/types

# Playwright has 130 MB, so it is not among the development tools.
dist/browser: requirements/browser.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --require-hashes --target $@.new -r requirements/browser.lock
	mv $@.new $@

test-browser: dist/browser $(VENV)/.dev ## the pages of the console (needs chromium); ARGS='-m slow' runs the costliest
	PYTHONPATH=$(CURDIR)/dist/browser $(PYTEST) -n 2 tests/system/browser $(ARGS)

##@ Longer tests, before a release

slow: dist/examples $(VENV)/.run $(VENV)/.dev ## the slow tests, and property tests with all their examples
	KVORUM_TEST_ALL_EXAMPLES=1 $(BIN)/python -m pytest -n 2 --dist worksteal -m "slow or hypothesis"

sim: $(VENV)/.run $(VENV)/.dev ## a thousand simulated clusters with faults, 400 with self-repair, and its model checker
	$(BIN)/python -m kvorum.sim --seeds 0..999 --processes 2
	$(BIN)/python -m kvorum.sim --seeds 0..9 --set link_bytes_per_second=125000 --processes 2
	$(BIN)/python -m kvorum.sim --repair --seeds 0..199 --processes 2
	$(BIN)/python -m kvorum.sim --operator --seeds 0..99 --processes 2
	$(BIN)/python -m kvorum.sim --paired --seeds 0..99 --processes 2
	for events in 1 2 3; do $(BIN)/python -m kvorum.sim.repair_model --events $$events || exit; done

differential: $(VENV)/.run $(VENV)/.dev ## send the same random requests to etcd and Kvorum, and compare the responses
	$(BIN)/python -m tests.system.differential
	$(BIN)/python -m tests.system.differential_v2 --seeds 0..199

soak: $(VENV)/.run $(VENV)/.dev ## ten minutes of real clusters under load, killed, paused, damaged and moved at random
	$(BIN)/python -m tests.system.soak --minutes 10 $(ARGS)

power-cuts: $(VENV)/.run $(VENV)/.dev ## a quarter of an hour of power cuts on real file systems (needs root, FUSE and loop devices)
	$(BIN)/python -m tests.system.power $(ARGS)

damage: $(VENV)/.run $(VENV)/.dev ## 1,000 trials that each damage one place of a member's files, and follow the remedy
	PYTHONPATH=$(CURDIR)/tests/system/damage/short_log $(BIN)/python -m tests.system.damage $(ARGS)

ecosystem: $(VENV)/.run $(VENV)/.dev ## real programs that use etcd: clients in five languages, Kubernetes, Patroni and others
	$(BIN)/python -m tests.system.ecosystem

dist/kubernetes:
	rm -rf $@.new
	micromamba create -q -y -p $(CURDIR)/$@.new -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34
	mv $@.new $@

test-kubernetes: dist/kubernetes $(VENV)/.dev ## the guide "Kubernetes on Kvorum" (needs micromamba, and make peers with Go)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m slow tests/system/operating/test_kubernetes.py

test-helm: dist/kubernetes $(VENV)/.dev ## the Helm chart with a real API server and controllers (needs micromamba and make peers)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m 'slow or not slow' tests/system/deploy/helm

test-hosts: dist/kubernetes $(VENV)/.dev ## deploy/ under real systemd and a real kubelet, in a QEMU guest (needs root on Debian, micromamba and make peers)
	PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m tests.system.hosts $(ARGS)

test-network: $(VENV)/.run $(VENV)/.dev ## clusters with TLS in network namespaces, with slow links and dropped packets (needs make peers)
	CI=true $(PYTEST) -n 2 -m 'slow or not slow' tests/system/network $(ARGS)

# Python for Windows, with the packages that the client and the console need.
dist/windows: | $(VENV)/.run
	rm -rf $@ $@.new
	micromamba create -q -y -p $@.new --platform win-64 -c conda-forge python=3.12
	$(PIP) install --platform win_amd64 --python-version 3.12 --only-binary=:all: \
		--target $@.new/Lib/site-packages hpack httptools protobuf
	mv $@.new $@

test-windows: export WINEPREFIX := $(CURDIR)/dist/wine
test-windows: export WINEDEBUG := -all
test-windows: dist/windows $(VENV)/.dev ## the tests for Windows (needs wine and micromamba)
	wine winecfg -v win10
	WINDOWS_PYTHON=$(CURDIR)/dist/windows/python.exe PYTHONPATH=Z:$(CURDIR)/src $(BIN)/python -m pytest tests/system/portable

##@ Benchmarks

# Without a C compiler, the benchmark leaves out the compiled build.
bench: $(VENV)/.run $(VENV)/.dev ## compare etcd 3.7 and both builds of Kvorum (needs make peers); ARGS=--help shows the options
	scripts/peers.sh bench
	$(MAKE) dist/unpacked || rm -rf dist/unpacked
	$(BIN)/python -m bench $(ARGS)
	$(if $(ARGS),,$(BIN)/python -m bench.python_clients)

bench-archive: dist/unpacked $(VENV)/.dev ## the cost of --archive-url, and the speed of a restore (needs make peers)
	$(BIN)/python -m bench.archive

bench-repair: dist/unpacked $(VENV)/.dev ## the cost of a scrub, and the return of a wiped member (needs h2load)
	$(BIN)/python -m bench.repair $(ARGS)

bench-scale: dist/unpacked $(VENV)/.dev ## time and heap of start, scrub and repair at 2 GB and 20 GB (needs 45 GB of disk)
	$(BIN)/python -m bench.scale $(ARGS)

bench-console: dist/browser $(VENV)/.dev ## the pages of the console with a million keys, and their cost (needs chromium and h2load)
	PYTHONPATH=$(CURDIR)/dist/browser $(BIN)/python -m bench.console
