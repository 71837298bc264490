# The stages that `make test-release`, `make test-platforms` and `make search` run. stages.py has their order.
# The Makefile includes this file, so each stage also runs by itself, from the root of the checkout.

.PHONY: test-recorded test-upgrades test-compiled test-guides test-sanitized test-types test-browser test-artifacts \
	test-portable ecosystem test-kubernetes test-helm test-hosts test-deb test-machines test-network test-arm64 test-windows \
	slow sim sim-seeds sim-model differential soak power-cuts damage test-stress test-browser-slow

##@ Stages of the release check

test-recorded: $(VENV)/.run $(VENV)/.dev ## repeat the findings of earlier searches, from tests/release_runner/recorded_seeds.txt
	$(PYTEST) -n 2 -m recorded tests/release_runner/test_recorded_seeds.py

test-upgrades: $(VENV)/.run $(VENV)/.dev ## the files of earlier releases, and clusters of mixed releases, as far as CI leaves them out
	$(PYTEST) -n 3 $(call marked,slow and upgrade) tests/system/upgrades

# The compiled modules run instead of the source, because PYTHONPATH comes first. Python's debug allocator
# ends a process that has written outside a block, and overwrites freed blocks, so that their use is noticed.
test-compiled: dist/unpacked $(VENV)/.dev ## test and test-long with compiled modules; TESTS=tests/raft runs a part
	PYTHONMALLOC=debug PYTHONPATH=$(CURDIR)/dist/unpacked $(PYTEST) $(call again,not interpreted)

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
	KVORUM_TEST_SEED=$(SEED) $(BIN)/python -m pytest -n 2 -m sanitized tests/system/sanitized $(ARGS)

# basedpyright is pyright with its own Node.js, so it downloads nothing when it runs. It has 280 MB.
dist/pyright: requirements/types.lock | $(VENV)/.run
	rm -rf $@ $@.new
	$(PIP) install --no-warn-conflicts --no-compile --require-hashes --target $@.new -r requirements/types.lock
	mv $@.new $@

test-types: dist/pyright $(VENV)/.dev ## what mypy and pyright say about programs that use the package
	PYTHONPATH=$(CURDIR)/dist/pyright $(BIN)/python -m pytest tests/system/types

test-browser: dist/browser $(VENV)/.dev ## the pages of the console (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(PYTEST) -n 2 tests/system/browser $(ARGS)

test-artifacts: dist/server dist/twine dist/kubernetes $(VENV)/.dev ## the files of make artifacts, also as upgrades of the last release (needs root on Debian 12, debootstrap and make peers)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest --timeout=3600 $(patsubst %,tests/system/platforms/hosts/test_%.py,archive artifacts) $(ARGS)

##@ Stages for other platforms

# tests/system/platforms/portable hides what other systems lack, so that the fallbacks run.
test-portable: $(VENV)/.run $(VENV)/.dev ## the tests that touch the system, without what only Linux has
	PYTHONPATH=$(CURDIR)/tests/system/platforms/portable $(PYTEST) $(call again,portable)
	$(if $(TESTS),,$(PYTEST) -n 0 -m slow tests/system/platforms/portable/test_semaphores.py)

ecosystem: $(VENV)/.run $(VENV)/.dev ## real programs that use etcd: clients in five languages, Kubernetes, Patroni and others
	$(BIN)/python -m tests.system.ecosystem

test-kubernetes: dist/kubernetes $(VENV)/.dev ## the guide "Kubernetes on Kvorum" (needs micromamba, and make peers with Go)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m kubernetes

test-helm: dist/kubernetes $(VENV)/.dev ## the Helm chart with a real API server and controllers (needs micromamba and make peers)
	CI=true PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m pytest -m helm

test-hosts: dist/kubernetes $(VENV)/.dev ## deploy/ under real systemd and a real kubelet, in a QEMU guest (needs root on Debian, micromamba and make peers)
	PATH=$(CURDIR)/dist/kubernetes/bin:$$PATH $(BIN)/python -m tests.system.platforms.hosts $(ARGS)

test-deb: $(VENV)/.run $(VENV)/.dev ## the package, its unit and the guides with real packages, in containers with Debian 12 and 13 (needs root and debootstrap)
	$(BIN)/python -m pytest --timeout=3600 $(patsubst %,tests/system/platforms/hosts/test_%.py,package service mounts migration guides jobs) $(ARGS)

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

##@ Stages of the search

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
	$(BIN)/python -m tests.system.api.differential $(subst ..,-,$(call seeds,$(or $(PROGRAMS),400)))
	$(BIN)/python -m tests.system.api.differential_v2 $(call seeds,$(or $(PROGRAMS),200))

soak: $(VENV)/.run $(VENV)/.dev ## ten minutes of real clusters under load: killed, paused, damaged, moved, and with all jobs near the quota
	$(BIN)/python -m tests.system.faults.soak --minutes 10 $(SEED:%=--seed %) $(ARGS)

power-cuts: $(VENV)/.run $(VENV)/.dev ## a quarter of an hour of power cuts on real file systems (needs root, FUSE and loop devices)
	$(BIN)/python -m tests.system.faults.power $(SEED:%=--seed %) $(ARGS)

damage: $(VENV)/.run $(VENV)/.dev ## 1,000 trials that each damage one place of a member's files, and follow the remedy
	PYTHONPATH=$(CURDIR)/tests/system/faults/damage/short_log $(BIN)/python -m tests.system.faults.damage $(SEED:%=--seed %) $(ARGS)

test-stress: $(VENV)/.run $(VENV)/.dev ## the quick tests in a random order, beside eight busy processes; SEED=1 fixes the order
	trap 'kill $$(jobs -p)' EXIT; for _ in {1..8}; do yes >/dev/null & done; \
	PYTEST_ADDOPTS=--random-order-seed=$(or $(SEED),$(shell echo $$RANDOM)) make test

test-browser-slow: dist/browser $(VENV)/.dev ## the costliest tests of the pages of the console (needs chromium)
	PYTHONPATH=$(CURDIR)/dist/browser $(PYTEST) -n 2 -m slow tests/system/browser
