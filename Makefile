# Every target calls cmd/dev. `go run ./cmd/dev` works without make as well.

# With -trimpath, all checkouts and the extracted releases share the build cache.
export GOFLAGS := $(shell go env GOFLAGS) -trimpath

# The go command fetches this version itself. The nightly workflow sets it to the latest release.
NEWEST_GO ?= go1.27.5

# Tests start thousands of short PostgreSQL sessions, which take fewer page faults if malloc keeps its freed memory.
KEEP_MEMORY := glibc.malloc.trim_threshold=67108864:glibc.malloc.mmap_threshold=33554432
test suites long: export GLIBC_TUNABLES ?= $(KEEP_MEMORY)

SERVER = $(if $(filter-out 18,$(PG)),$(error PG is "$(PG)": use PG=18, or leave it out for the installed server),$(if $(PG),--postgres18))
DETECTOR = $(if $(filter-out 0 1,$(RACE)),$(error RACE is "$(RACE)": use RACE=1, or leave it out),$(if $(filter 1,$(RACE)),--race))

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: run demo run-checkout run-orders test lint check long integration matrix fuzz figures stop help

run: ## import the example ledger and print its balances; ARGS=FILE imports another journal
	go run ./cmd/dev run $(ARGS)

# `go run` fails after Ctrl-C even if its program succeeds, so this target builds first.
demo: ## serve the console on a live checkout with one stuck order; ARGS="-port 9000"
	go build -o bin/ ./cmd/dev
	bin/dev demo $(ARGS)

run-checkout: ## process 2,000 orders with sagas and check the totals; ARGS="-chaos -seed 7 -orders 500", or a file
	go run ./cmd/dev checkout $(ARGS)

run-orders: ## import a small order log, rebuild its read models and print the report
	go run ./cmd/dev orders

test: ## the quick tests, on real PostgreSQL; ARGS="-run X ./eventstore/..."
	GOGC=400 go run ./cmd/dev test $(SERVER) -- $(DETECTOR) $(ARGS)

lint: ## gofmt, build, vet, staticcheck, forgotten events, go.mod, file sizes and the documented API
	go run ./cmd/dev lint

check: test lint suites ## the gate: test, lint, the upgrade from the latest release and the quick tests of App

long: ## every test of the packages in ARGS, or of all; RACE=1, PG=18, FULL=1
	go run ./cmd/dev long $(SERVER) $(DETECTOR) -- $(ARGS)

integration: ## the tests with brokers, PgBouncer, standbys and other servers; ARGS="-v ./jetstream", RACE=1, FULL=1
	go run ./cmd/dev integration -- $(DETECTOR) $(ARGS)

matrix: ## nightly, and before a release: every check; it goes on after a failure; WITHOUT=sweeps leaves a part out
	$(MAKE) --keep-going $(filter-out $(WITHOUT),lint long torture18 integration sweeps newest-go vulncheck)

fuzz: ## every fuzz target for TIME (default 10s)
	go run ./cmd/dev fuzz --time $(or $(TIME),10s)

figures: ## run the benchmarks, store the results and rewrite their tables; ONLY=peers,relays/free limits it
	go run ./cmd/dev figures $(ONLY)

stop: ## stop the development server and keep its data
	go run ./cmd/dev stop

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# Parts of check and matrix.
.PHONY: suites sweeps full-chains full-tortures full-laws newest-go vulncheck

suites:
	go run ./cmd/dev test --suites $(SERVER) -- $(DETECTOR)

sweeps: full-chains full-tortures full-laws

full-chains:
	FULL=1 go run ./cmd/dev test -- -run=TestChainOfOperations -parallel=2 ./internal/checks/operations

full-tortures:
	FULL=1 go run ./cmd/dev integration -- -p=1 '-run=^(TestDrill|TestTorture.*)$$'

full-laws:
	FULL=1 go run ./cmd/dev long -- ./internal/checks/laws

newest-go:
	GOTOOLCHAIN=$(NEWEST_GO) go version
	GOTOOLCHAIN=$(NEWEST_GO) $(MAKE) test

vulncheck:
	go run ./cmd/dev vulncheck -- $(if $(VULNDB),-db "$(VULNDB)")

# Aliases.
.PHONY: upgrades torture race postgres18 long18 torture18 quick-race18 precompile

upgrades: ; $(MAKE) long ARGS=./internal/checks/release/...
torture: ; $(MAKE) long RACE=1
race: ; $(MAKE) long RACE=1 FULL=1
postgres18: ; $(MAKE) test PG=18
long18: ; $(MAKE) long PG=18
torture18: ; $(MAKE) long RACE=1 PG=18
quick-race18: ; $(MAKE) test RACE=1 PG=18
precompile: ; $(MAKE) test RACE=1 ARGS=-run=NONE
