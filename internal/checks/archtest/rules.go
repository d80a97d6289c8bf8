package archtest

import (
	"slices"
	"strings"
)

const module = "github.com/daybook-go/daybook/"

// Groups of other people's modules, by import path prefix.
var (
	ids       = []string{"github.com/google/uuid"}
	codecs    = []string{"github.com/vmihailenco/msgpack/v5"}
	pgx       = []string{"github.com/jackc/pgx/v5"}
	watermill = []string{"github.com/ThreeDotsLabs/watermill"}
	// concurrency: small, and without a world of its own.
	syncTools = []string{"golang.org/x/sync"}
	// a cache of the process, and what finds the concurrency that a machine bears.
	caches   = []string{"github.com/hashicorp/golang-lru/v2"}
	limiters = []string{"github.com/failsafe-go/failsafe-go"}
	// for packages whose name ends in test.
	testTools = []string{"github.com/google/go-cmp", "pgregory.net/rapid", "go.uber.org/goleak"}
	// telemetry is the API only; exporters live in nested modules.
	telemetry = []string{"go.opentelemetry.io/otel"}
)

const (
	testcontainers = "github.com/testcontainers/testcontainers-go"
	protobuf       = "google.golang.org/protobuf"
	anyModule      = "*"
)

// rule says what the packages of a folder may import besides the standard
// library. Paths of this module are written without it.
type rule struct {
	// pkg is a package; with "/..." at its end also the folders below.
	pkg string
	// internal are exact packages of this module, or "x/..." for all below.
	internal []string
	// external are prefixes of other modules; anything allows all but those that
	// belong to one package.
	external [][]string
}

// basics are small helpers that any package may import. neverReach keeps pgsql out of the core.
var basics = []string{"internal/backoff", "internal/evolution/buildid", "internal/control", "internal/ops/finding", "internal/instrument", "internal/ctxvalue/keydetail", "internal/pg/pagesize", "internal/privacy/personal", "internal/privacy/keyring", "internal/pg/outage", "internal/pg/pgsql", "internal/ctxvalue/replay", "internal/roundtrip", "internal/safetext", "internal/sentinel", "internal/evolution/shape", "internal/evolution/stored", "internal/evolution/upcast"}

// library is every package except the commands and examples.
var library = []string{"aggregate/...", "eventstore/...", "internal/...", "outbox/...", "projection/...", "saga/...", "snapshot/..."}

// withConsumerRuntime returns the packages that every kind of consumer is built on, and more.
func withConsumerRuntime(more ...string) []string {
	return append(more, "eventstore", "internal/consumer", "internal/worker/lease", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service")
}

// brokerRule is the rule of a broker adapter with the given client modules.
func brokerRule(name string, clients ...string) rule {
	return rule{pkg: "outbox/" + name, internal: []string{"eventstore", "outbox", "internal/broker"}, external: [][]string{ids, syncTools, watermill, clients}}
}

// rules are tried in order, the first that fits counts.
var rules = []rule{
	// App and its test helper wire the library together.
	{pkg: "", internal: library, external: [][]string{ids, pgx, syncTools, watermill}},
	{pkg: "daybooktest", internal: append([]string{""}, library...), external: [][]string{ids, pgx, syncTools, watermill, testTools}},
	{pkg: "console", internal: append([]string{""}, library...), external: [][]string{ids, pgx, caches}},
	{pkg: "internal/appview", internal: []string{"eventstore", "aggregate/bus"}, external: [][]string{pgx}},
	{pkg: "internal/control"},
	{pkg: "internal/ops/finding"},
	{pkg: "internal/ops/findingstore", internal: []string{"eventstore", "eventstore/privacy/erasure", "internal/pg/eventrows"}, external: [][]string{pgx}},

	// The core, which a user's domain compiles with.
	{pkg: "eventstore", internal: []string{"eventstore/internal/codec"}, external: [][]string{ids, codecs}},
	{pkg: "eventstore/internal/codec", external: [][]string{ids, codecs}},
	{pkg: "eventstore/protobuf/...", internal: []string{"eventstore"}, external: [][]string{{protobuf}}},
	{pkg: "eventstore/memory", internal: []string{"eventstore", "snapshot"}, external: [][]string{ids}},
	{pkg: "snapshot", internal: []string{"eventstore"}},
	{pkg: "aggregate", internal: []string{"eventstore", "snapshot", "internal/ctxvalue/prefetch"}, external: [][]string{ids, syncTools, caches}},
	{pkg: "aggregate/admission", internal: []string{"eventstore"}, external: [][]string{limiters}},

	// PostgreSQL.
	{pkg: "eventstore/postgres", internal: []string{"eventstore", "eventstore/postgres/internal/...", "snapshot", "internal/pg/eventrows", "internal/worker/logtail", "internal/ctxvalue/prefetch", "internal/worker/registry", "internal/worker/service", "internal/evolution/shapecheck", "internal/ops/statussql"}, external: [][]string{ids, pgx, syncTools}},
	{pkg: "eventstore/postgres/internal/...", internal: []string{"eventstore", "internal/pg/eventrows"}, external: [][]string{ids, pgx}},
	{pkg: "eventstore/privacy/erasure", internal: []string{"internal/ops/bulk", "internal/pg/eventrows", "internal/worker/registry", "internal/worker/service", "internal/versions"}, external: [][]string{pgx, {"golang.org/x/text"}}},
	{pkg: "internal/ops/statussql", internal: []string{"internal/worker/registry"}},
	{
		pkg: "internal/ops/overview", external: [][]string{pgx},
		internal: []string{"internal/ops/bulk", "internal/ops/findingstore", "internal/worker/registry", "internal/worker/retry", "internal/ops/statussql", "internal/versions", "outbox/deadletter", "projection/admin", "saga/admin", "saga/schedule"},
	},
	{pkg: "internal/ops/browse", internal: []string{"eventstore", "eventstore/postgres", "internal/appview", "internal/pg/eventrows", "outbox/commands"}, external: [][]string{ids, pgx, codecs, {protobuf}}},
	{pkg: "internal/ops/bulk", internal: []string{"eventstore", "internal/worker/retry"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/registry", internal: []string{"eventstore"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/service", internal: []string{"eventstore", "internal/worker/retry"}, external: [][]string{pgx, syncTools}},
	{pkg: "internal/worker/parking", internal: []string{"eventstore", "internal/worker/registry", "internal/worker/retry"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/lease", internal: []string{"eventstore", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service"}, external: [][]string{pgx}},
	{pkg: "internal/consumer", internal: withConsumerRuntime("internal/worker/logtail"), external: [][]string{ids, pgx, syncTools}},
	{pkg: "internal/pg/eventrows", internal: []string{"eventstore"}, external: [][]string{ids, pgx}},
	{pkg: "internal/versions", internal: []string{"eventstore", "internal/pg/eventrows", "internal/worker/parking", "internal/worker/registry"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/handlertx", internal: withConsumerRuntime("internal/versions"), external: [][]string{pgx}},
	{pkg: "internal/ops/viewcheck", internal: withConsumerRuntime("internal/pg/eventrows", "internal/versions"), external: [][]string{ids, pgx, syncTools}},
	{pkg: "projection/admin", internal: []string{"eventstore", "internal/ops/bulk", "internal/worker/registry", "internal/worker/service", "internal/versions", "internal/ops/viewcheck"}, external: [][]string{ids, pgx}},
	{pkg: "projection/window", internal: withConsumerRuntime("internal/worker/handlertx", "internal/versions", "internal/ops/viewcheck", "projection", "projection/internal/..."), external: [][]string{ids, pgx}},
	{pkg: "projection", internal: withConsumerRuntime("internal/worker/handlertx", "internal/versions", "internal/ops/viewcheck", "projection/internal/..."), external: [][]string{ids, pgx, syncTools, codecs}},
	{pkg: "internal/flow", internal: []string{"eventstore", "internal/worker/retry"}, external: [][]string{ids}},
	{pkg: "internal/worker/timers", internal: []string{"eventstore", "internal/worker/retry", "internal/worker/service"}, external: [][]string{ids, pgx, syncTools}},
	{pkg: "saga", internal: withConsumerRuntime("internal/flow", "internal/worker/timers", "saga/admin", "saga/internal/..."), external: [][]string{ids, pgx, syncTools, codecs}},
	{pkg: "saga/admin", internal: withConsumerRuntime("internal/ops/bulk", "internal/flow", "internal/worker/timers", "saga/internal/..."), external: [][]string{ids, pgx, syncTools, codecs}},
	{pkg: "saga/internal/...", internal: withConsumerRuntime("internal/flow", "internal/evolution/shapecheck", "internal/worker/timers"), external: [][]string{ids, pgx, syncTools, codecs}},
	{pkg: "outbox/internal/subscribe", internal: []string{"internal/worker/service"}, external: [][]string{watermill}},
	{pkg: "outbox", internal: withConsumerRuntime("outbox/internal/subscribe"), external: [][]string{ids, pgx, syncTools, watermill}},
	{pkg: "outbox/inbox", internal: withConsumerRuntime("outbox", "outbox/internal/subscribe"), external: [][]string{ids, pgx, syncTools, watermill}},
	{pkg: "outbox/deadletter", internal: []string{"eventstore", "internal/ops/bulk", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service"}, external: [][]string{ids, pgx}},
	{
		pkg: "outbox/commands", internal: withConsumerRuntime("internal/pg/eventrows", "internal/flow", "internal/worker/logtail", "outbox", "aggregate", "aggregate/bus", "aggregate/admission"),
		external: [][]string{ids, pgx, syncTools, codecs},
	},

	// Broker adapters import their own client and no server.
	{pkg: "internal/broker", internal: []string{"eventstore"}, external: [][]string{watermill}},
	brokerRule("jetstream", watermill[0]+"-nats", "github.com/nats-io/nats.go"),
	brokerRule("kafka", watermill[0]+"-kafka", "github.com/IBM/sarama"),
	brokerRule("rabbitmq", watermill[0]+"-amqp", "github.com/rabbitmq/amqp091-go"),
	brokerRule("redisstream", watermill[0]+"-redisstream", "github.com/redis/go-redis"),
	brokerRule("sqlqueue", watermill[0]+"-sql", pgx[0]),

	// What tests import: the package it is for, the core, testing.
	{pkg: "eventstore/eventstoretest", internal: []string{"eventstore", "internal/testkit/shapetest", "internal/testkit/testscale"}, external: [][]string{ids, testTools, syncTools}},
	{pkg: "eventstore/postgres/postgrestest", internal: []string{"eventstore/postgres", "internal/testkit/pgserver"}, external: [][]string{pgx, {testcontainers, "github.com/moby/moby/api"}}},
	{pkg: "snapshot/snapshottest", internal: []string{"snapshot", "eventstore"}, external: [][]string{ids, testTools}},
	{pkg: "aggregate/aggregatetest", internal: []string{"internal/testkit/cmptest", "aggregate", "eventstore", "snapshot"}, external: [][]string{ids, testTools}},
	{pkg: "projection/projectiontest", internal: []string{"projection", "eventstore"}, external: [][]string{ids, pgx, testTools}},
	{
		// Scenarios with crashes run on PostgreSQL, with a bus and a dispatcher.
		pkg: "saga/sagatest", internal: []string{
			"saga", "eventstore", "eventstore/postgres", "eventstore/postgres/postgrestest", "eventstore/privacy", "aggregate", "aggregate/bus", "outbox",
			"outbox/commands", "outbox/deadletter", "internal/testkit/cmptest", "internal/flow", "internal/worker/registry", "internal/worker/timers", "internal/testkit/testscale", "saga/admin", "saga/internal/...",
		},
		external: [][]string{ids, pgx, testTools},
	},
	{pkg: "outbox/outboxtest", internal: []string{"outbox", "eventstore"}, external: [][]string{ids, testTools, watermill}},

	// Plumbing and programs.
	{pkg: "internal/testkit/pgserver", external: [][]string{pgx}},
	{pkg: "internal/testkit/apptest", internal: append([]string{""}, library...), external: [][]string{pgx, watermill}},
	{pkg: "internal/testkit/testscale"},
	{pkg: "internal/testkit/shapetest"},
	{pkg: "internal/testkit/cmptest", external: [][]string{testTools}},
	{pkg: "internal/testkit/livetest", internal: []string{"eventstore/...", "internal/testkit/pgserver", "internal/testkit/testscale"}, external: [][]string{pgx, testTools}},
	{pkg: "internal/worker/retry", internal: []string{"eventstore"}},
	{pkg: "internal/worker/retry/retrytest", internal: []string{"eventstore", "internal/worker/retry"}},
	{pkg: "internal/backoff"},
	{pkg: "internal/evolution/buildid"},
	{pkg: "internal/sentinel"},
	{pkg: "internal/worker/logtail", internal: []string{"eventstore"}, external: [][]string{syncTools}},
	{pkg: "internal/safetext"},
	{pkg: "internal/ctxvalue/keydetail"},
	{pkg: "internal/pg/pagesize", internal: []string{"eventstore"}},
	{pkg: "internal/pg/pgsql", external: [][]string{pgx}},
	{pkg: "internal/privacy/personal", external: [][]string{ids, codecs}},
	{pkg: "internal/privacy/keyring", external: [][]string{ids, pgx}},
	{pkg: "internal/ctxvalue/replay"},
	{pkg: "internal/instrument", internal: []string{"eventstore"}, external: [][]string{ids}},
	{pkg: "internal/ctxvalue/prefetch", internal: []string{"eventstore", "snapshot"}},
	{pkg: "internal/evolution/shape"},
	{pkg: "internal/evolution/shapecheck", internal: []string{"eventstore", "internal/worker/registry"}, external: [][]string{pgx}},
	{pkg: "internal/evolution/names", internal: []string{"internal/worker/registry", "internal/evolution/shapecheck"}, external: [][]string{pgx}},
	{pkg: "internal/roundtrip"},
	{pkg: "internal/evolution/stored", internal: []string{"eventstore"}, external: [][]string{codecs}},
	{pkg: "internal/evolution/upcast"},
	{pkg: "projection/internal/mapping", internal: []string{"eventstore", "projection/internal/wire"}, external: [][]string{pgx}},
	{pkg: "projection/internal/wire", external: [][]string{ids}},
	{pkg: "internal/checks/valuetest"},
	{pkg: "internal/pg/outage"},
	{pkg: "internal/checks/archtest"},
	{pkg: "internal/checks/docs"},
	{pkg: "internal/checks/e2e"},
	{pkg: "internal/checks/release"},
	{pkg: "internal/checks/release/...", internal: []string{"..."}, external: [][]string{pgx, syncTools, watermill}},
	{pkg: "cmd/...", internal: []string{"..."}, external: [][]string{{anyModule}}},
	{pkg: "examples/...", internal: []string{"..."}, external: [][]string{{anyModule}}},

	// Parts that grow below the ones above, each with the rights of its parent.
	{pkg: "eventstore/privacy/...", internal: []string{"eventstore"}, external: [][]string{ids, pgx, caches, {"github.com/tink-crypto/tink-go/v2"}}},
	{pkg: "aggregate/...", internal: []string{"aggregate", "eventstore", "snapshot"}, external: [][]string{ids, syncTools}},
	{pkg: "projection/...", internal: []string{"projection", "eventstore", "internal/consumer", "internal/ops/viewcheck"}, external: [][]string{ids, pgx, syncTools, codecs}},
	{pkg: "saga/...", internal: withConsumerRuntime("internal/worker/timers"), external: [][]string{ids, pgx, syncTools, codecs, {"github.com/adhocore/gronx"}}},
	{pkg: "telemetry/...", internal: []string{"..."}, external: [][]string{pgx, telemetry}},
}

// neverReach lists what packages must not reach by any number of steps.
var neverReach = []struct{ pkg, prefix, why string }{
	{"eventstore", pgx[0], "the core does not know PostgreSQL"},
	{"eventstore/memory", pgx[0], "the engine in memory does not know PostgreSQL"},
	{"snapshot", pgx[0], "the core does not know PostgreSQL"},
	{"aggregate", pgx[0], "a domain compiles without PostgreSQL"},
	{"aggregate/aggregatetest", pgx[0], "a domain's tests run without PostgreSQL"},
	{"aggregate/bus", pgx[0], "commands are handled without knowing PostgreSQL"},
	{"aggregate/commandhttp", pgx[0], "an API is declared without knowing PostgreSQL"},
	{"", telemetry[0], "only programs that import package telemetry link OpenTelemetry"},
	{"telemetry", telemetry[0] + "/sdk", "the application chooses the SDK"},
	{"", module + "eventstore/protobuf", "only programs that import the codec link it"},
	{"aggregate/aggregatetest", protobuf, "a domain and its tests compile without protobuf"},
	{"projection", module + "eventstore/postgres", "projections take the log as an interface"},
	{"saga", module + "eventstore/postgres", "sagas take the log as an interface"},
	{"saga", module + "aggregate", "sagas declare the one method that they need"},
	{"outbox", module + "eventstore/postgres", "the relay takes the log as an interface"},
	{"examples/ledger/journal", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/ledger/account", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/ledger/entry", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/ledger/book", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/checkout/order", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/checkout/payment", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/checkout/shipping", pgx[0], "a domain compiles without PostgreSQL"},
	{"examples/checkout/stock", pgx[0], "a domain compiles without PostgreSQL"},
}

// restrictedModules lists foreign modules that few packages import, each with what is below it.
var restrictedModules = []struct {
	prefix string
	pkgs   []string
	tests  []string // packages whose tests may too
}{
	{testcontainers, []string{"eventstore/postgres/postgrestest"}, nil},
	// Programs choose a broker, and measure with one; nothing else of the product knows that there is any.
	{watermill[0], []string{"", "daybooktest", "outbox", "examples", "bench", "integration", "internal/broker", "internal/checks/release", "internal/checks/e2e", "internal/testkit/apptest"}, []string{"projection", "saga"}},
}

func ruleFor(pkg string) (rule, bool) {
	for _, r := range rules {
		if r.pkg == pkg || strings.HasSuffix(r.pkg, "/...") && within(pkg, strings.TrimSuffix(r.pkg, "/...")) {
			return r, true
		}
	}
	return rule{}, false
}

// allows says whether the rule lets a package import a path that is not of the
// standard library.
func (r rule) allows(path string) bool {
	if own, ok := strings.CutPrefix(path+"/", module); ok {
		own = strings.TrimSuffix(own, "/")
		return slices.ContainsFunc(r.internal, func(m string) bool {
			return m == "..." || m == own || strings.HasSuffix(m, "/...") && within(own, strings.TrimSuffix(m, "/..."))
		}) || matchesTree(own, r.pkg) || slices.Contains(basics, own)
	}
	for _, group := range r.external {
		for _, prefix := range group {
			if prefix == anyModule || within(path, prefix) {
				return true
			}
		}
	}
	return false
}

// matchesTree lets the packages of one wide rule import each other.
func matchesTree(own, pkg string) bool {
	return strings.HasSuffix(pkg, "/...") && within(own, strings.TrimSuffix(pkg, "/..."))
}

// within says whether a path is a prefix's or below it.
func within(path, prefix string) bool {
	return path == prefix || strings.HasPrefix(path, prefix+"/")
}

// isStandard says whether an import path is of the standard library.
func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// isTestKit says whether a package is made for tests, by its name.
func isTestKit(pkg string) bool { return strings.HasSuffix(pkg, "test") }
