# CI runs `make test` and `make test-slow`. Both work on a fresh checkout. `make help` lists the other targets.
# PYTHON is the interpreter for .venv, `make install` and `make compare`, version 3.15 or newer.

IS_NEW_ENOUGH := -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null
# The system's python3 is often older.
PYTHON ?= $(shell python3 $(IS_NEW_ENOUGH) && echo python3 || echo python3.15)
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
PLUGIN_PROJECTS := $(sort $(wildcard plugins/*/pyproject.toml))
PLUGIN_DIRS := $(PLUGIN_PROJECTS:/pyproject.toml=)
SOURCES := cronstable cronstable_daemon $(wildcard plugins/*/src)
TESTS := $(wildcard plugins/*/tests)
CHECK_PYTHON = $(PYTHON) $(IS_NEW_ENOUGH) || { echo "Python 3.15 or newer is needed: install it as in docs/reference/packages.md, or name it with PYTHON=..." >&2; exit 1; }
PIP := $(BIN)/python -m pip
# Most installed modules are never imported, so pip does not compile them.
PIP_INSTALL := install --quiet --disable-pip-version-check --no-compile
PYTEST_ARGS ?=
# The number of test files that run at once. Tests with real daemons and servers mostly wait.
WORKERS ?= 6
# The tests of `make test` mostly compute, and each worker takes seconds to collect them.
QUICK_WORKERS ?= 3
# The markers decide which target runs a test.
IN_PROCESS := not (integration or endurance or release)
IN_MAKE_TEST := $(IN_PROCESS) and not slow and (smoke or not scenario)
IN_MAKE_QUICK := $(IN_PROCESS) and (scenario or not slow)
# Without -c, pytest would take the settings of a plugin whose folder is selected, and skip conftest.py.
PYTEST_OPTIONS := -c pyproject.toml --dist loadfile --no-loadscope-reorder
PYTEST = $(BIN)/python -m pytest $(PYTEST_OPTIONS)
# For tests that run for many minutes. Printing the stacks of a test that is only slow can crash it.
LONG_PYTEST = $(BIN)/python -m pytest -o faulthandler_timeout=1800
MAKEFLAGS += --no-print-directory
# The tests start hundreds of daemons. Without cached bytecode, each one would compile all the sources.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help install venv lint lint-ansible format typecheck quick test-map test test-page test-slow test-release test-newest coverage mutants pytest bench compare years endurance test-kubernetes test-apiserver test-pods bench-pods test-install test-image test-hosts dist snapshot-excused clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 20

# make passes the variables of its command line on in the environment.
install: ## install or upgrade cronstable for you, or as root for all; takes PLUGINS, EXTRAS, PACKAGES and PREFIX
	@$(CHECK_PYTHON)
	@$(PYTHON) -I packaging/install.py

venv: $(READY) ## create .venv, or complete it; it is updated when a pyproject.toml changes

# A working environment is kept, because `uv sync` may have made it. One that uv has made may lack pip.
$(READY): pyproject.toml $(PLUGIN_PROJECTS)
	$(BIN)/python $(IS_NEW_ENOUGH) || { $(CHECK_PYTHON); $(PYTHON) -m venv --clear $(VENV); }
	$(PIP) --version >/dev/null 2>&1 || $(BIN)/python -m ensurepip
	$(PIP) $(PIP_INSTALL) --group dev
	$(PIP) $(PIP_INSTALL) --no-build-isolation -e . $(addprefix -e ./,$(PLUGIN_DIRS))
	touch $@

lint: $(READY) ## run ruff, mypy --strict, the import contracts and the limit on complexity
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(MAKE) typecheck
	$(BIN)/lint-imports
	$(BIN)/python tests/architecture/complexity.py $(SOURCES)

# Ansible has an environment of its own, so that `make test` does not install it.
ANSIBLE := $(VENV)/ansible
ROLE := packaging/ansible/roles/cronstable

$(ANSIBLE)/bin/ansible-lint: $(READY)
	$(BIN)/python -m venv --without-pip $(ANSIBLE)
	$(PIP) --python $(ANSIBLE) $(PIP_INSTALL) 'ansible-lint>=27.1,<27.2'
	touch $@

lint-ansible: $(ANSIBLE)/bin/ansible-lint ## run ansible-lint and mypy --strict on the Ansible role
	cd packaging/ansible && PATH="$(CURDIR)/$(ANSIBLE)/bin:$$PATH" LC_ALL=C.UTF-8 ansible-lint --offline --profile production --strict --project-dir .
	$(BIN)/mypy $(ROLE)

# A lock file would name the registry of the machine that wrote it.
node_modules: package.json
	@command -v npm >/dev/null || { echo "Node.js 26 is not installed: micromamba install -c conda-forge nodejs=26"; exit 1; }
	npm install --silent --no-package-lock --no-audit --ignore-scripts
	touch $@

test-page: node_modules ## run ESLint and the tests of the dashboard's rules; needs Node.js 26, and no browser
	npx eslint cronstable_daemon/builtin/web/ui tests/page tests/browser/*.js
	node --test 'tests/page/*.test.js'

typecheck: $(READY) ## run mypy --strict on the sources
	$(BIN)/mypy $(SOURCES)

format: $(READY) ## format the code and apply safe fixes
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

pytest: $(READY) ## run tests only; select with PYTEST_ARGS="tests/unit -x"
	$(PYTEST) -n $(WORKERS) $(PYTEST_ARGS)

# Where `make quick` looks for changes. By default they are the uncommitted ones, or else the last commit.
BASE ?=

quick: $(READY) ## run ruff, the tests that cover the changed files, and a few seeds; BASE=main compares with main
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	@changed=$$($(BIN)/python -m tests.changed $(BASE)) && set -- $$changed tests/seeded/test_seeds.py && echo "selected: $$*" && \
	$(PYTEST) -n $(QUICK_WORKERS) -m "$(IN_MAKE_QUICK)" "$$@" $(PYTEST_ARGS)

test-map: $(READY) ## record which tests cover each file, for `make quick`, into tests/covering.txt (half an hour)
	folder=$$(mktemp -d) && trap 'rm -rf "$$folder"' EXIT && \
	$(PYTEST) -n $(QUICK_WORKERS) -m "$(IN_MAKE_QUICK)" -p tests.covering --record-lines="$$folder" && \
	$(BIN)/python -m tests.covering "$$folder"

# One collection compiles the tests. Otherwise each worker would compile them.
$(VENV)/.compiled: $(READY)
	@$(BIN)/python -m pytest --collect-only >/dev/null 2>&1; touch $@

# Lint runs beside the tests, and a failure of one does not stop the other.
test: $(READY) ## run lint, the unit tests, the plugins' quick tests, a few seeds and a few scenarios; needs no server
	@$(MAKE) lint & lint=$$!; $(MAKE) -s $(VENV)/.compiled; \
	$(PYTEST) -n $(QUICK_WORKERS) -m "$(IN_MAKE_TEST)" $(PYTEST_ARGS); status=$$?; \
	wait $$lint || { echo "make lint failed; its messages are above"; exit 1; }; exit $$status

test-slow: $(READY) ## run the other tests of CI: real daemons, servers and browsers, the scenarios and more seeds
	$(PYTEST) -n $(WORKERS) -m "not (($(IN_MAKE_TEST)) or release)" $(PYTEST_ARGS)

test-release: $(READY) ## run the tests that repeat others on more seeds, set-ups or real backends; CI leaves them out
	$(LONG_PYTEST) $(PYTEST_OPTIONS) -n $(WORKERS) -m release $(PYTEST_ARGS)
ifeq ($(PYTEST_ARGS),)
	$(MAKE) test-newest
endif

CONDA ?= micromamba
CHECK_CONDA = command -v $(CONDA) >/dev/null || { echo "$(CONDA) is not installed: install it, or use CONDA=conda"; exit 1; }
CONDA_CREATE = $(CONDA) create --yes --quiet --override-channels --channel conda-forge
SERVER_TESTS := plugins/cronstable-postgres plugins/cronstable-redis tests/live/test_postgres.py tests/live/test_redis_and_consul.py

# Each run installs the servers again, so that they are the newest. Under root, PostgreSQL runs as another user, who must
# be able to read their folder. Valkey's package also has the name redis-server, which the tests look for first.
test-newest: $(READY) ## run the part of test-release on the newest PostgreSQL and Valkey of conda-forge
	@$(CHECK_CONDA)
	folder=$$(mktemp -d /tmp/cronstable-servers-XXXXXX) && trap 'rm -rf "$$folder"' EXIT && chmod 755 "$$folder" && \
	$(CONDA_CREATE) --prefix "$$folder/env" postgresql valkey-server && \
	"$$folder/env/bin/postgres" --version && "$$folder/env/bin/redis-server" --version && \
	PATH="$$folder/env/bin:$$PATH" $(PYTEST) -n $(WORKERS) -m "not endurance" $(SERVER_TESTS) $(PYTEST_ARGS)

# The report is also written if a test fails.
coverage: $(READY) ## write the branch coverage of the unit tests and scenarios to build/coverage; select with PYTEST_ARGS
	rm -rf build/coverage
	$(BIN)/coverage run -m pytest $(PYTEST_OPTIONS) -n $(QUICK_WORKERS) -m "$(IN_MAKE_QUICK)" $(PYTEST_ARGS); status=$$?; \
	$(BIN)/coverage combine --quiet && $(BIN)/coverage html && exit $$status

mutants: $(READY) ## plant each fault of tests/mutants and name the test that catches it; select with MUTANTS="retry-*"
	set -f; $(BIN)/python -m tests.mutants $(MUTANTS)

bench: $(READY) ## print the figures of the docs (an hour); select with BENCH_ARGS="idle --jobs 1000"
	@PATH="$$PATH:$(KUBERNETES)/bin" $(BIN)/python benchmarks/bench.py $(BENCH_ARGS)

compare: $(READY) ## measure bursts, the start and an aged site in turns with COMMIT=...; fails on a ratio above 1.2
	@$(CHECK_PYTHON)
	@$(BIN)/python benchmarks/compare.py "$(COMMIT)" "$(PYTHON)" $(BENCH_ARGS)

# How often `make endurance` repeats the live tests.
REPEATS ?= 50
# The number of simulator seeds per backend. 2,000 seeds cover half a cluster-month.
SEEDS ?= 2000
# The seeds of tests/seeded. A seed takes one or two seconds, so these take a quarter of an hour on two cores.
PLAN_SEEDS ?= 0-999

# The number of simulated cluster-years. The backend changes each month.
YEARS ?= 10

years: $(READY) ## ten simulated cluster-years under faults, in two processes (about ten minutes)
	$(BIN)/python -m cronstable simulate -c tests/cases/simulator/year.yaml --years $(YEARS) --backend each --faults all --fault-every 9000 --fault-spell 3 --failing 0.05

# Each step is a target, so that a step that failed can be repeated alone.
ENDURANCE_STEPS := endurance-faults endurance-simulator endurance-seeds endurance-repeats
.PHONY: $(ENDURANCE_STEPS)

endurance: years test-install $(ENDURANCE_STEPS) ## ten faults of each kind on real daemons, thousands of simulations, the live tests fifty times (hours)

endurance-faults: $(READY)
	CRONSTABLE_ENDURANCE_ROUNDS=10 $(LONG_PYTEST) -n 3 --dist loadfile tests/live
	CRONSTABLE_ENDURANCE_ROUNDS=10 $(LONG_PYTEST) -m endurance --ignore tests/live

endurance-simulator: $(READY)
	CRONSTABLE_SIM_SEEDS=$(SEEDS) $(LONG_PYTEST) -n $(WORKERS) tests/unit/simulator plugins/cronstable-gossip

endurance-seeds: $(READY)
	CRONSTABLE_SEEDS=$(PLAN_SEEDS) $(LONG_PYTEST) -n $(WORKERS) tests/seeded/test_seeds.py

endurance-repeats: $(READY)
	for i in $$(seq $(REPEATS)); do $(BIN)/python -m pytest -q -x tests/live || exit 1; done

# The directory whose bin/ holds the programs of Kubernetes and helm. It is filled on first use.
KUBERNETES ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/cronstable/kubernetes
# Runs a command on a private node with real pods.
ON_NODE = $(BIN)/python plugins/cronstable-k8s/tests/node/run.py $(KUBERNETES)

$(KUBERNETES)/bin/kubelet:
	@$(CHECK_CONDA)
	$(CONDA_CREATE) --prefix $(KUBERNETES) \
	  kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm

$(KUBERNETES)/runtime/.ready: | $(KUBERNETES)/bin/kubelet
	plugins/cronstable-k8s/tests/node/install $(KUBERNETES)

test-pods: $(READY) $(KUBERNETES)/runtime/.ready ## run the part of test-kubernetes with real pods (needs root on Debian 12, and cgroup v1)
	$(ON_NODE) $(LONG_PYTEST) -c pyproject.toml plugins/cronstable-k8s/tests/jobs/test_pods.py tests/packaging/test_on_kubernetes.py \
	  'tests/live/test_runner_table.py::test_the_reference_has_each_runners_answers[kubernetesJob]' $(PYTEST_ARGS)

bench-pods: $(READY) $(KUBERNETES)/runtime/.ready ## compare the cost of a real pod's output with that of a command's
	@$(ON_NODE) $(BIN)/python benchmarks/pod_output.py

# With KUBECONFIG set, the tests use that cluster. They create and delete Leases named contract-* and test-*.
test-kubernetes: $(READY) ## run the tests that need a real apiserver or real pods; KUBECONFIG=... selects your own apiserver
ifdef KUBECONFIG
	CRONSTABLE_KUBECONFIG="$(KUBECONFIG)" $(BIN)/python -m pytest -m kubernetes plugins/cronstable-k8s $(PYTEST_ARGS)
else
	$(MAKE) test-apiserver
	$(MAKE) test-pods
endif

test-apiserver: $(READY) ## run the part of test-kubernetes with a private apiserver and simulated pods
	@command -v etcd >/dev/null || { echo "etcd is not installed: apt-get install etcd-server"; exit 1; }
	$(MAKE) $(KUBERNETES)/bin/kubelet
	export PATH="$(KUBERNETES)/bin:$$PATH" CRONSTABLE_KUBE_APISERVER="$(KUBERNETES)/bin/kube-apiserver" && \
	$(BIN)/python -m pytest -m kubernetes plugins/cronstable-k8s $(PYTEST_ARGS) && \
	$(BIN)/python -m pytest tests/packaging/test_chart.py tests/live/test_*kubernetes*.py $(PYTEST_ARGS) && \
	$(BIN)/python -m pytest tests/compatibility -k kubernetes $(PYTEST_ARGS)

dist: ## build wheels and source archives into dist/, install them and run a job
	$(PYTHON) packaging/build_dist.py

test-install: $(READY) ## try every documented way of installing, and each plugin's tests alone (about half an hour)
	CRONSTABLE_INSTALL_TESTS=1 $(BIN)/python -m pytest -o faulthandler_timeout=600 tests/packaging $(PYTEST_ARGS)

# The directory with Docker's programs and the stand-in images. It is filled on first use.
DOCKER_TOOLS ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/cronstable/docker

test-image: $(READY) ## build the image on a private Docker engine, and run its pages and the Compose examples (needs root)
	.ci/install-docker "$(DOCKER_TOOLS)"
	tests/packaging/build_stand_ins.sh "$(DOCKER_TOOLS)"
	PATH="$(DOCKER_TOOLS)/usr/bin:$(DOCKER_TOOLS)/usr/sbin:$$PATH" CRONSTABLE_STAND_INS="$(DOCKER_TOOLS)" \
	$(LONG_PYTEST) tests/packaging/test_on_docker.py $(PYTEST_ARGS)

test-hosts: $(READY) ## run stories on separate hosts and on a kernel's NFS (needs root on Debian 12)
	CRONSTABLE_HOST_TESTS=1 $(LONG_PYTEST) tests/hosts $(PYTEST_ARGS)

snapshot-excused: $(READY) ## count the excused findings of the first 75 seeds again, into tests/seeded/excused.yaml
	$(BIN)/python -m tests.seeded --write-excused

clean: ## remove .venv, .demo, build output and caches
	rm -rf $(VENV) $(DEMO) build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# -- the demo ---------------------------------------------------------------------------------------------------------

.PHONY: demo demo-runners demo-etcd demo-postgres demo-gossip demo-grand-tour demo-cluster-large demo-kubernetes docs site screenshot
NODES ?= 3

# The demos have their own environment. Each adds only its plugins, and no linter or test tool.
DEMO := .demo
DEMO_INSTALL := $(DEMO)/bin/python -m pip $(PIP_INSTALL)

$(DEMO)/.ready: pyproject.toml
	@echo "installing cronstable into $(DEMO)"
	@rm -rf $(DEMO)
	@$(CHECK_PYTHON)
	@$(PYTHON) -m venv $(DEMO)
	@$(DEMO_INSTALL) -e .
	@touch $@

$(DEMO)/.has-%: $(DEMO)/.ready plugins/cronstable-%/pyproject.toml
	@echo "installing cronstable-$* into $(DEMO)"
	@$(DEMO_INSTALL) -e ./plugins/cronstable-$*
	@touch $@

demo: $(DEMO)/.has-fs ## run three daemons and kill the leader; script it with DEMO_SCRIPT="wait run; kill; wait 10; quit"
	@$(DEMO)/bin/python example/demo/demo.py

demo-runners: $(DEMO)/.has-fs $(DEMO)/.has-k8s $(DEMO)/.has-celery ## run commands, HTTP calls, Kubernetes Jobs (on a stand-in) and Celery tasks; kill the leader
	@$(DEMO)/bin/python example/demo/runners.py

demo-gossip: $(DEMO)/.has-gossip ## run the demo peer to peer, with drift, conflict and growth; NODES=5 sets the size
	@$(DEMO)/bin/python example/demo/demo.py --backend gossip --nodes $(NODES)

demo-grand-tour: $(DEMO)/.has-gossip ## run five gossip nodes that spread the jobs, like example/grand-tour
	@$(DEMO)/bin/python example/demo/demo.py --backend gossip --nodes 5 --spread

demo-cluster-large: $(DEMO)/.has-gossip ## run nine gossip nodes, like example/cluster-large
	@$(DEMO)/bin/python example/demo/demo.py --backend gossip --nodes 9 --spread

demo-etcd: $(DEMO)/.has-etcd ## run the demo on a temporary etcd (needs etcd-server)
	@$(DEMO)/bin/python example/demo/demo.py --backend etcd

demo-postgres: $(DEMO)/.has-postgres ## run the demo on a temporary PostgreSQL (needs postgresql)
	@$(DEMO)/bin/python example/demo/demo.py --backend postgres

demo-kubernetes: $(DEMO)/.has-k8s ## run the demo on a fake Kubernetes API server
	@$(DEMO)/bin/python example/demo/demo.py --backend kubernetes

docs: $(READY) ## regenerate the tables and code in docs/ from the schemas and examples
	$(BIN)/python docs/build.py

# The site's generator has an environment of its own, so that `make test` does not install it.
ZENSICAL := $(VENV)/zensical
MANUAL := build/manual

$(ZENSICAL)/bin/zensical: $(READY)
	$(BIN)/python -m venv --without-pip $(ZENSICAL)
	$(PIP) --python $(ZENSICAL) $(PIP_INSTALL) 'zensical>=0.1.9,<0.2'
	touch $@

site: $(ZENSICAL)/bin/zensical ## build the manual as a website in build/manual/html; it fails on a broken link
	rm -rf $(MANUAL)
	$(BIN)/python docs/stage_site.py $(MANUAL)
	$(ZENSICAL)/bin/zensical build --strict --config-file $(MANUAL)/mkdocs.yml
	@echo "to read it: $(PYTHON) -m http.server --bind 127.0.0.1 --directory $(MANUAL)/html"

screenshot: $(READY) ## retake the manual's screenshots of the dashboard (needs chromium and pngquant)
	$(BIN)/python docs/screenshot.py
