# Every target calls cmd/dev. `go run ./cmd/dev` works without make as well.

# With -trimpath, all checkouts and the extracted releases share the build cache.
export GOFLAGS := $(shell go env GOFLAGS) -trimpath

# The go command fetches this version itself. The nightly workflow sets it to the latest release.
NEWEST_GO ?= go1.27.3

# Tests start thousands of short PostgreSQL sessions, which take fewer page faults if malloc keeps its freed memory.
KEEP_MEMORY := glibc.malloc.trim_threshold=67108864:glibc.malloc.mmap_threshold=33554432
test long upgrades postgres18 long18 quick-race18 torture torture18: export GLIBC_TUNABLES ?= $(KEEP_MEMORY)

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: run demo run-checkout run-orders test long upgrades torture race integration sweeps postgres18 long18 quick-race18 torture18 newest-go precompile matrix lint vulncheck fuzz figures stop help

run: ## import the example ledger and print its balances
	go run ./cmd/dev run

# `go run` fails after Ctrl-C even if its program succeeds, so this target builds first.
demo: ## serve the console on a live checkout with one stuck order; ARGS="-port 9000"
	go build -o bin/ ./cmd/dev
	bin/dev demo $(ARGS)

run-checkout: ## process 2,000 orders with sagas and check the totals; ARGS="-chaos -seed 7 -orders 500", or a file
	go run ./cmd/dev checkout $(ARGS)

run-orders: ## import a small order log, rebuild its read models and print the report
	go run ./cmd/dev orders

test: ## the quick tests of every package, on real PostgreSQL; ARGS="-run X ./eventstore/..."
	GOGC=400 go run ./cmd/dev test $(if $(SKIPPED),--skipped "$(SKIPPED)") -- $(ARGS)

long: ## the long tests too, without the race detector; after `make test SKIPPED=FILE`, the same variable runs only the rest, as the gate does
	go run ./cmd/dev long $(if $(SKIPPED),"$(SKIPPED)")

upgrades: ## the upgrades from earlier releases; needs the git history
	go run ./cmd/dev test -- -run=. ./internal/checks/release/...

torture: ## all tests, crash suites included, with the race detector, at a tenth of their size
	go run ./cmd/dev torture -- $(ARGS)

race: ## torture at full size (up to an hour)
	FULL=1 go run ./cmd/dev torture -- $(ARGS)

integration: ## the tests with real brokers, PgBouncer, a standby, Chromium, Prometheus and DuckDB, a tenth of their size; ARGS="-v ./jetstream"; FULL=1 for all
	go run ./cmd/dev integration -- $(ARGS)

sweeps: ## every incident and table fault of the drill, ten chains of operations, the broker tortures at full size, and all cases of hosted servers
	FULL=1 go run ./cmd/dev test -- -run=TestChainOfOperations -parallel=2 ./internal/checks/operations
	FULL=1 go run ./cmd/dev integration -- -p=1 '-run=^(TestDrill|TestTorture.*)$$'
	go run ./cmd/dev integration -- ./hosted

postgres18: ## test on PostgreSQL 18
	GOGC=400 go run ./cmd/dev test --postgres18 -- $(ARGS)

long18: ## long on PostgreSQL 18
	go run ./cmd/dev long --postgres18 $(if $(SKIPPED),"$(SKIPPED)")

quick-race18: ## the race detector on the quick tests of concurrent packages and on the linearizability suite, on PostgreSQL 18
	go run ./cmd/dev quick-race --postgres18

torture18: ## torture on PostgreSQL 18, without the upgrades and the checks of the source
	go run ./cmd/dev torture --postgres18 -- $(ARGS)

newest-go: ## test with the version of Go in NEWEST_GO
	GOTOOLCHAIN=$(NEWEST_GO) go version
	GOTOOLCHAIN=$(NEWEST_GO) GOGC=400 go run ./cmd/dev test -- $(ARGS)

precompile: ## fill the build cache for quick-race18
	go run ./cmd/dev precompile

matrix: ## nightly, and before a release: every check; it goes on after a failure
	$(MAKE) --keep-going lint long upgrades torture18 integration sweeps newest-go vulncheck

lint: ## gofmt, build, vet, staticcheck, go.mod, file sizes and API compatibility; ARGS=--latest-release is quicker
	go run ./cmd/dev lint $(ARGS)

vulncheck: ## govulncheck on every module but bench; VULNDB=file:///DIRECTORY names a copy of its database
	go run ./cmd/dev vulncheck -- $(if $(VULNDB),-db "$(VULNDB)")

fuzz: ## every fuzz target for TIME (default 10s)
	go run ./cmd/dev fuzz --time $(or $(TIME),10s)

figures: ## run the benchmarks and compare the results with their bounds; ONLY=peers,relays/free limits it
	go run ./cmd/dev figures $(ONLY)

stop: ## stop the development server and keep its data
	go run ./cmd/dev stop

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
