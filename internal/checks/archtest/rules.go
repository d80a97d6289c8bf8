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
	small = []string{"golang.org/x/sync"}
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
	anything       = "*"
)

// rule says what the packages of a folder may import besides the standard
// library. Paths of this module are written without it.
type rule struct {
	// pkg is a package; with "/..." at its end also the folders below.
	pkg string
	// may are exact packages of this module, or "x/..." for all below.
	may []string
	// foreign are prefixes of other modules; anything allows all but those that
	// belong to one package.
	foreign [][]string
}

// basics are small helpers that any package may import. neverReach keeps pgsql out of the core.
var basics = []string{"internal/backoff", "internal/evolution/buildid", "internal/control", "internal/ops/finding", "internal/instrument", "internal/ctxvalue/keydetail", "internal/pg/pagesize", "internal/privacy/personal", "internal/privacy/keyring", "internal/pg/outage", "internal/pg/pgsql", "internal/ctxvalue/replay", "internal/roundtrip", "internal/safetext", "internal/sentinel", "internal/evolution/shape", "internal/evolution/stored", "internal/evolution/upcast"}

// library is every package except the commands and examples.
var library = []string{"aggregate/...", "eventstore/...", "internal/...", "outbox/...", "projection/...", "saga/...", "snapshot/..."}

// runtimeAnd returns the packages that every kind of consumer is built on, and more.
func runtimeAnd(more ...string) []string {
	return append(more, "eventstore", "internal/consumer", "internal/worker/lease", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service")
}

// broker is the rule of a broker adapter with the given client modules.
func broker(name string, clients ...string) rule {
	return rule{pkg: "outbox/" + name, may: []string{"eventstore", "outbox", "internal/broker"}, foreign: [][]string{ids, small, watermill, clients}}
}

// rules are tried in order, the first that fits counts.
var rules = []rule{
	// App and its test helper wire the library together.
	{pkg: "", may: library, foreign: [][]string{ids, pgx, small, watermill}},
	{pkg: "daybooktest", may: append([]string{""}, library...), foreign: [][]string{ids, pgx, small, watermill, testTools}},
	{pkg: "console", may: append([]string{""}, library...), foreign: [][]string{ids, pgx, caches}},
	{pkg: "internal/appview", may: []string{"eventstore", "aggregate/bus"}, foreign: [][]string{pgx}},
	{pkg: "internal/control"},
	{pkg: "internal/ops/finding"},
	{pkg: "internal/ops/findingstore", may: []string{"eventstore", "eventstore/privacy/erasure", "internal/pg/eventrows"}, foreign: [][]string{pgx}},

	// The core, which a user's domain compiles with.
	{pkg: "eventstore", may: []string{"eventstore/internal/codec"}, foreign: [][]string{ids, codecs}},
	{pkg: "eventstore/internal/codec", foreign: [][]string{ids, codecs}},
	{pkg: "eventstore/protobuf/...", may: []string{"eventstore"}, foreign: [][]string{{protobuf}}},
	{pkg: "eventstore/memory", may: []string{"eventstore", "snapshot"}, foreign: [][]string{ids}},
	{pkg: "snapshot", may: []string{"eventstore"}},
	{pkg: "aggregate", may: []string{"eventstore", "snapshot", "internal/ctxvalue/prefetch"}, foreign: [][]string{ids, small, caches}},
	{pkg: "aggregate/admission", may: []string{"eventstore"}, foreign: [][]string{limiters}},

	// PostgreSQL.
	{pkg: "eventstore/postgres", may: []string{"eventstore", "eventstore/postgres/internal/...", "snapshot", "internal/pg/eventrows", "internal/worker/logtail", "internal/ctxvalue/prefetch", "internal/worker/registry", "internal/worker/service", "internal/evolution/shapecheck", "internal/ops/statussql"}, foreign: [][]string{ids, pgx, small}},
	{pkg: "eventstore/postgres/internal/...", may: []string{"eventstore", "internal/pg/eventrows"}, foreign: [][]string{ids, pgx}},
	{pkg: "eventstore/privacy/erasure", may: []string{"internal/ops/bulk", "internal/pg/eventrows", "internal/worker/registry", "internal/worker/service", "internal/versions"}, foreign: [][]string{pgx, {"golang.org/x/text"}}},
	{pkg: "internal/ops/statussql", may: []string{"internal/worker/registry"}},
	{
		pkg: "internal/ops/overview", foreign: [][]string{pgx},
		may: []string{"internal/ops/bulk", "internal/ops/findingstore", "internal/worker/registry", "internal/worker/retry", "internal/ops/statussql", "internal/versions", "outbox/deadletter", "projection/admin", "saga/admin", "saga/schedule"},
	},
	{pkg: "internal/ops/browse", may: []string{"eventstore", "eventstore/postgres", "internal/appview", "internal/pg/eventrows", "outbox/commands"}, foreign: [][]string{ids, pgx, codecs, {protobuf}}},
	{pkg: "internal/ops/bulk", may: []string{"eventstore", "internal/worker/retry"}, foreign: [][]string{ids, pgx}},
	{pkg: "internal/worker/registry", may: []string{"eventstore"}, foreign: [][]string{ids, pgx}},
	{pkg: "internal/worker/service", may: []string{"eventstore", "internal/worker/retry"}, foreign: [][]string{pgx, small}},
	{pkg: "internal/worker/parking", may: []string{"eventstore", "internal/worker/registry", "internal/worker/retry"}, foreign: [][]string{ids, pgx}},
	{pkg: "internal/worker/lease", may: []string{"eventstore", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service"}, foreign: [][]string{pgx}},
	{pkg: "internal/consumer", may: runtimeAnd("internal/worker/logtail"), foreign: [][]string{ids, pgx, small}},
	{pkg: "internal/pg/eventrows", may: []string{"eventstore"}, foreign: [][]string{ids, pgx}},
	{pkg: "internal/versions", may: []string{"eventstore", "internal/pg/eventrows", "internal/worker/parking", "internal/worker/registry"}, foreign: [][]string{ids, pgx}},
	{pkg: "internal/worker/handlertx", may: runtimeAnd("internal/versions"), foreign: [][]string{pgx}},
	{pkg: "internal/ops/viewcheck", may: runtimeAnd("internal/pg/eventrows", "internal/versions"), foreign: [][]string{ids, pgx, small}},
	{pkg: "projection/admin", may: []string{"eventstore", "internal/ops/bulk", "internal/worker/registry", "internal/worker/service", "internal/versions", "internal/ops/viewcheck"}, foreign: [][]string{ids, pgx}},
	{pkg: "projection/window", may: runtimeAnd("internal/worker/handlertx", "internal/versions", "internal/ops/viewcheck", "projection", "projection/internal/..."), foreign: [][]string{ids, pgx}},
	{pkg: "projection", may: runtimeAnd("internal/worker/handlertx", "internal/versions", "internal/ops/viewcheck", "projection/internal/..."), foreign: [][]string{ids, pgx, small, codecs}},
	{pkg: "internal/flow", may: []string{"eventstore", "internal/worker/retry"}, foreign: [][]string{ids}},
	{pkg: "internal/worker/timers", may: []string{"eventstore", "internal/worker/retry", "internal/worker/service"}, foreign: [][]string{ids, pgx, small}},
	{pkg: "saga", may: runtimeAnd("internal/flow", "internal/worker/timers", "saga/admin", "saga/internal/..."), foreign: [][]string{ids, pgx, small, codecs}},
	{pkg: "saga/admin", may: runtimeAnd("internal/ops/bulk", "internal/flow", "internal/worker/timers", "saga/internal/..."), foreign: [][]string{ids, pgx, small, codecs}},
	{pkg: "saga/internal/...", may: runtimeAnd("internal/flow", "internal/evolution/shapecheck", "internal/worker/timers"), foreign: [][]string{ids, pgx, small, codecs}},
	{pkg: "outbox/internal/subscribe", may: []string{"internal/worker/service"}, foreign: [][]string{watermill}},
	{pkg: "outbox", may: runtimeAnd("outbox/internal/subscribe"), foreign: [][]string{ids, pgx, small, watermill}},
	{pkg: "outbox/inbox", may: runtimeAnd("outbox", "outbox/internal/subscribe"), foreign: [][]string{ids, pgx, small, watermill}},
	{pkg: "outbox/deadletter", may: []string{"eventstore", "internal/ops/bulk", "internal/worker/parking", "internal/worker/registry", "internal/worker/retry", "internal/worker/service"}, foreign: [][]string{ids, pgx}},
	{
		pkg: "outbox/commands", may: runtimeAnd("internal/pg/eventrows", "internal/flow", "internal/worker/logtail", "outbox", "aggregate", "aggregate/bus", "aggregate/admission"),
		foreign: [][]string{ids, pgx, small, codecs},
	},

	// Broker adapters import their own client and no server.
	{pkg: "internal/broker", may: []string{"eventstore"}, foreign: [][]string{watermill}},
	broker("jetstream", watermill[0]+"-nats", "github.com/nats-io/nats.go"),
	broker("kafka", watermill[0]+"-kafka", "github.com/IBM/sarama"),
	broker("rabbitmq", watermill[0]+"-amqp", "github.com/rabbitmq/amqp091-go"),
	broker("redisstream", watermill[0]+"-redisstream", "github.com/redis/go-redis"),
	broker("sqlqueue", watermill[0]+"-sql", pgx[0]),

	// What tests import: the package it is for, the core, testing.
	{pkg: "eventstore/eventstoretest", may: []string{"eventstore", "internal/testkit/shapetest", "internal/testkit/testscale"}, foreign: [][]string{ids, testTools, small}},
	{pkg: "eventstore/postgres/postgrestest", may: []string{"eventstore/postgres", "internal/testkit/pgserver"}, foreign: [][]string{pgx, {testcontainers, "github.com/moby/moby/api"}}},
	{pkg: "snapshot/snapshottest", may: []string{"snapshot", "eventstore"}, foreign: [][]string{ids, testTools}},
	{pkg: "aggregate/aggregatetest", may: []string{"internal/testkit/cmptest", "aggregate", "eventstore", "snapshot"}, foreign: [][]string{ids, testTools}},
	{pkg: "projection/projectiontest", may: []string{"projection", "eventstore"}, foreign: [][]string{ids, pgx, testTools}},
	{
		// Scenarios with crashes run on PostgreSQL, with a bus and a dispatcher.
		pkg: "saga/sagatest", may: []string{
			"saga", "eventstore", "eventstore/postgres", "eventstore/postgres/postgrestest", "eventstore/privacy", "aggregate", "aggregate/bus", "outbox",
			"outbox/commands", "outbox/deadletter", "internal/testkit/cmptest", "internal/flow", "internal/worker/registry", "internal/worker/timers", "internal/testkit/testscale", "saga/admin", "saga/internal/...",
		},
		foreign: [][]string{ids, pgx, testTools},
	},
	{pkg: "outbox/outboxtest", may: []string{"outbox", "eventstore"}, foreign: [][]string{ids, testTools, watermill}},

	// Plumbing and programs.
	{pkg: "internal/testkit/pgserver", foreign: [][]string{pgx}},
	{pkg: "internal/testkit/apptest", may: append([]string{""}, library...), foreign: [][]string{pgx, watermill}},
	{pkg: "internal/testkit/testscale"},
	{pkg: "internal/testkit/shapetest"},
	{pkg: "internal/testkit/cmptest", foreign: [][]string{testTools}},
	{pkg: "internal/testkit/livetest", may: []string{"eventstore/...", "internal/testkit/pgserver", "internal/testkit/testscale"}, foreign: [][]string{pgx, testTools}},
	{pkg: "internal/worker/retry", may: []string{"eventstore"}},
	{pkg: "internal/worker/retry/retrytest", may: []string{"eventstore", "internal/worker/retry"}},
	{pkg: "internal/backoff"},
	{pkg: "internal/evolution/buildid"},
	{pkg: "internal/sentinel"},
	{pkg: "internal/worker/logtail", may: []string{"eventstore"}, foreign: [][]string{small}},
	{pkg: "internal/safetext"},
	{pkg: "internal/ctxvalue/keydetail"},
	{pkg: "internal/pg/pagesize", may: []string{"eventstore"}},
	{pkg: "internal/pg/pgsql", foreign: [][]string{pgx}},
	{pkg: "internal/privacy/personal", foreign: [][]string{ids, codecs}},
	{pkg: "internal/privacy/keyring", foreign: [][]string{ids, pgx}},
	{pkg: "internal/ctxvalue/replay"},
	{pkg: "internal/instrument", may: []string{"eventstore"}, foreign: [][]string{ids}},
	{pkg: "internal/ctxvalue/prefetch", may: []string{"eventstore", "snapshot"}},
	{pkg: "internal/evolution/shape"},
	{pkg: "internal/evolution/shapecheck", may: []string{"eventstore", "internal/worker/registry"}, foreign: [][]string{pgx}},
	{pkg: "internal/evolution/names", may: []string{"internal/worker/registry", "internal/evolution/shapecheck"}, foreign: [][]string{pgx}},
	{pkg: "internal/roundtrip"},
	{pkg: "internal/evolution/stored", may: []string{"eventstore"}, foreign: [][]string{codecs}},
	{pkg: "internal/evolution/upcast"},
	{pkg: "projection/internal/mapping", may: []string{"eventstore", "projection/internal/wire"}, foreign: [][]string{pgx}},
	{pkg: "projection/internal/wire", foreign: [][]string{ids}},
	{pkg: "internal/checks/valuetest"},
	{pkg: "internal/pg/outage"},
	{pkg: "internal/checks/archtest"},
	{pkg: "internal/checks/docs"},
	{pkg: "internal/checks/e2e"},
	{pkg: "internal/checks/release"},
	{pkg: "internal/checks/release/...", may: []string{"..."}, foreign: [][]string{pgx, small, watermill}},
	{pkg: "cmd/...", may: []string{"..."}, foreign: [][]string{{anything}}},
	{pkg: "examples/...", may: []string{"..."}, foreign: [][]string{{anything}}},

	// Parts that grow below the ones above, each with the rights of its parent.
	{pkg: "eventstore/privacy/...", may: []string{"eventstore"}, foreign: [][]string{ids, pgx, caches, {"github.com/tink-crypto/tink-go/v2"}}},
	{pkg: "aggregate/...", may: []string{"aggregate", "eventstore", "snapshot"}, foreign: [][]string{ids, small}},
	{pkg: "projection/...", may: []string{"projection", "eventstore", "internal/consumer", "internal/ops/viewcheck"}, foreign: [][]string{ids, pgx, small, codecs}},
	{pkg: "saga/...", may: runtimeAnd("internal/worker/timers"), foreign: [][]string{ids, pgx, small, codecs, {"github.com/adhocore/gronx"}}},
	{pkg: "telemetry/...", may: []string{"..."}, foreign: [][]string{pgx, telemetry}},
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

// ownedBy lists foreign modules that few packages import, each with what is below it.
var ownedBy = []struct {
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
		return slices.ContainsFunc(r.may, func(m string) bool {
			return m == "..." || m == own || strings.HasSuffix(m, "/...") && within(own, strings.TrimSuffix(m, "/..."))
		}) || isBelow(own, r.pkg) || slices.Contains(basics, own)
	}
	for _, group := range r.foreign {
		for _, prefix := range group {
			if prefix == anything || within(path, prefix) {
				return true
			}
		}
	}
	return false
}

// isBelow lets the packages of one wide rule import each other.
func isBelow(own, pkg string) bool {
	return strings.HasSuffix(pkg, "/...") && within(own, strings.TrimSuffix(pkg, "/..."))
}

// within says whether a path is a prefix's or below it.
func within(path, prefix string) bool {
	return path == prefix || strings.HasPrefix(path, prefix+"/")
}

// standard says whether an import path is of the standard library.
func standard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// forTests says whether a package is made for tests, by its name.
func forTests(pkg string) bool { return strings.HasSuffix(pkg, "test") }
