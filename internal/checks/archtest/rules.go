package archtest

const module = "github.com/daybook-go/daybook/"

// Groups of third-party modules, as import path prefixes.
var (
	ids       = []string{"github.com/google/uuid"}
	codecs    = []string{"github.com/vmihailenco/msgpack/v5"}
	pgx       = []string{"github.com/jackc/pgx/v5"}
	watermill = []string{"github.com/ThreeDotsLabs/watermill"}
	syncTools = []string{"golang.org/x/sync"}
	caches    = []string{"github.com/hashicorp/golang-lru/v2"}
	limiters  = []string{"github.com/failsafe-go/failsafe-go"}
	testTools = []string{"github.com/google/go-cmp", "pgregory.net/rapid", "go.uber.org/goleak"}
	telemetry = []string{"go.opentelemetry.io/otel"} // neverReach keeps the SDK out of package telemetry
)

const (
	testcontainers = "github.com/testcontainers/testcontainers-go"
	protobuf       = "google.golang.org/protobuf"
	anyModule      = "*"
)

// rule lists the imports that a package may have, in addition to the standard library and basics. Packages of this
// module are written without the module path.
type rule struct {
	// pkg is the package that the rule applies to. "x/..." matches x and all packages below it, and lets them import each
	// other.
	pkg string
	// local lists the allowed packages of this module. "x/..." allows x and all packages below it.
	local []string
	// external lists the allowed third-party modules. anyModule allows every module except restrictedModules.
	external [][]string
}

// basics are small helpers that any package may import. Some of them import pgx; neverReach keeps those out of the
// packages that must compile without PostgreSQL.
var basics = []string{
	"internal/backoff", "internal/control", "internal/ctxvalue/joined", "internal/ctxvalue/keydetail", "internal/ctxvalue/replay",
	"internal/ctxvalue/stage", "internal/ctxvalue/tenancy", "internal/pg/tenantsql", "internal/evolution/buildid", "internal/evolution/shape", "internal/evolution/stored",
	"internal/evolution/upcast", "internal/evolution/wording", "internal/instrument", "internal/ops/finding",
	"internal/pg/callertx", "internal/pg/outage", "internal/pg/pagesize", "internal/pg/pgsql", "internal/privacy/keyring",
	"internal/privacy/personal", "internal/roundtrip", "internal/safetext", "internal/sentinel", "internal/tagging",
	"internal/tagging/verdict", "internal/worker/report", "internal/worker/routeinfo", "internal/worker/staging",
}

// library lists the package trees that App wires together.
var library = []string{"aggregate/...", "eventstore/...", "internal/...", "outbox/...", "projection/...", "saga/...", "snapshot/..."}

// withConsumerRuntime returns more, plus the packages on which every kind of consumer is built.
func withConsumerRuntime(more ...string) []string {
	return append(more, "eventstore", "internal/consumer", "internal/worker/crash", "internal/worker/lease", "internal/worker/parking",
		"internal/worker/registry", "internal/worker/retry", "internal/worker/service")
}

// brokerRule returns the rule for a broker adapter that uses the given client modules.
func brokerRule(name string, clients ...string) rule {
	return rule{pkg: "outbox/" + name, local: []string{"eventstore", "outbox", "internal/broker", "internal/ctxvalue/brokerstatus"}, external: [][]string{ids, syncTools, watermill, clients}}
}

// rules holds the import rule of every package. The first matching rule applies, so a rule for "x/..." must follow the
// rules for individual packages below x.
var rules = []rule{
	// App and the packages that are built on it.
	{pkg: "", local: library, external: [][]string{ids, pgx, syncTools, watermill}},
	{pkg: "console", local: append([]string{""}, library...), external: [][]string{ids, pgx, caches}},
	{pkg: "daybooktest", local: append([]string{""}, library...), external: [][]string{ids, pgx, syncTools, watermill, testTools}},
	{pkg: "telemetry/...", local: []string{"..."}, external: [][]string{pgx, telemetry}},

	// Event store and snapshots.
	{pkg: "eventstore", local: []string{"eventstore/internal/codec"}, external: [][]string{ids, codecs}},
	{
		pkg:      "eventstore/eventstoretest",
		local:    []string{"eventstore", "internal/testkit/shapetest", "internal/testkit/testscale"},
		external: [][]string{ids, testTools, syncTools},
	},
	{pkg: "eventstore/internal/codec", external: [][]string{ids, codecs}},
	{pkg: "eventstore/memory", local: []string{"eventstore", "internal/ctxvalue/prefetch", "snapshot"}, external: [][]string{ids}},
	{
		pkg: "eventstore/postgres",
		local: []string{
			"eventstore", "eventstore/postgres/internal/...", "internal/ctxvalue/prefetch", "internal/evolution/shapecheck",
			"internal/ops/statussql", "internal/ops/tagadmin", "internal/pg/eventrows", "internal/pg/tagsql", "internal/worker/logtail",
			"internal/worker/registry", "internal/worker/service", "snapshot",
		},
		external: [][]string{ids, pgx, syncTools},
	},
	{pkg: "eventstore/postgres/internal/...", local: []string{"eventstore", "internal/ops/statussql", "internal/ops/tagadmin", "internal/pg/eventrows"}, external: [][]string{ids, pgx, caches}},
	{
		pkg:      "eventstore/postgres/postgrestest",
		local:    []string{"eventstore/postgres", "internal/testkit/pgcontainer", "internal/testkit/pgtest"},
		external: [][]string{pgx},
	},
	{
		pkg: "eventstore/privacy/erasure",
		local: []string{
			"eventstore", "internal/ops/bulk", "internal/pg/eventrows", "internal/versions", "internal/worker/registry",
			"internal/worker/service",
		},
		external: [][]string{pgx, {"golang.org/x/text"}},
	},
	{
		pkg:      "eventstore/privacy/...",
		local:    []string{"eventstore"},
		external: [][]string{ids, pgx, caches, {"github.com/tink-crypto/tink-go/v2"}},
	},
	{pkg: "eventstore/protobuf/...", local: []string{"eventstore"}, external: [][]string{{protobuf}}},
	{pkg: "snapshot", local: []string{"eventstore"}},
	{pkg: "snapshot/snapshottest", local: []string{"snapshot", "eventstore"}, external: [][]string{ids, testTools}},

	// Aggregates and commands.
	{
		pkg:      "aggregate",
		local:    []string{"eventstore", "snapshot", "internal/ctxvalue/prefetch"},
		external: [][]string{ids, syncTools, caches},
	},
	{pkg: "aggregate/admission", local: []string{"eventstore"}, external: [][]string{limiters}},
	{
		pkg:      "aggregate/aggregatetest",
		local:    []string{"internal/testkit/cmptest", "aggregate", "eventstore", "eventstore/memory", "snapshot"},
		external: [][]string{ids, testTools},
	},
	{pkg: "aggregate/...", local: []string{"aggregate", "eventstore", "snapshot"}, external: [][]string{ids, syncTools}},

	// Projections.
	{
		pkg:      "projection",
		local:    withConsumerRuntime("internal/worker/handlertx", "internal/versions", "internal/ops/eventtable", "internal/ops/viewcheck", "projection/internal/..."),
		external: [][]string{ids, pgx, syncTools, codecs},
	},
	{
		pkg: "projection/admin",
		local: []string{
			"eventstore", "internal/ops/bulk", "internal/ops/viewcheck", "internal/versions", "internal/worker/registry",
			"internal/worker/service",
		},
		external: [][]string{ids, pgx},
	},
	{pkg: "projection/internal/mapping", local: []string{"eventstore", "projection/internal/wire"}, external: [][]string{pgx}},
	{
		pkg:      "projection/internal/watch",
		local:    []string{"eventstore", "internal/versions", "projection/internal/mapping", "projection/internal/standby", "projection/internal/wire"},
		external: [][]string{pgx},
	},
	{pkg: "projection/internal/waitsql", local: []string{"internal/versions", "projection/internal/standby"}},
	{pkg: "projection/internal/wire", external: [][]string{ids}},
	{pkg: "projection/projectiontest", local: []string{"projection", "eventstore"}, external: [][]string{ids, pgx, testTools}},
	{
		pkg: "projection/window",
		local: withConsumerRuntime(
			"internal/ops/viewcheck", "internal/versions", "internal/worker/handlertx", "projection",
			"projection/internal/...",
		),
		external: [][]string{ids, pgx},
	},
	{
		pkg:      "projection/...",
		local:    []string{"projection", "eventstore", "internal/consumer", "internal/ops/viewcheck"},
		external: [][]string{ids, pgx, syncTools, codecs},
	},

	// Sagas. sagatest runs its crash scenarios on PostgreSQL, with a bus and a dispatcher.
	{
		pkg:      "saga",
		local:    withConsumerRuntime("aggregate/bus", "internal/flow", "internal/worker/timers", "saga/admin", "saga/internal/..."),
		external: [][]string{ids, pgx, syncTools, codecs},
	},
	{
		pkg:      "saga/admin",
		local:    withConsumerRuntime("internal/ops/bulk", "internal/flow", "internal/worker/timers", "saga/internal/..."),
		external: [][]string{ids, pgx, syncTools, codecs},
	},
	{
		pkg:      "saga/internal/...",
		local:    withConsumerRuntime("internal/flow", "internal/evolution/shapecheck", "internal/pg/eventrows", "internal/worker/timers"),
		external: [][]string{ids, pgx, syncTools, codecs, caches},
	},
	{
		pkg: "saga/sagatest",
		local: []string{
			"aggregate", "aggregate/bus", "eventstore", "eventstore/postgres", "eventstore/privacy", "internal/flow",
			"internal/testkit/cmptest", "internal/testkit/pgtest", "internal/testkit/testscale",
			"internal/worker/registry", "internal/worker/timers", "outbox", "outbox/commands", "outbox/deadletter", "saga",
			"saga/admin", "saga/internal/...",
		},
		external: [][]string{ids, pgx, testTools},
	},
	{
		pkg:      "saga/...",
		local:    withConsumerRuntime("internal/worker/timers"),
		external: [][]string{ids, pgx, syncTools, codecs, {"github.com/adhocore/gronx"}},
	},

	// Outbox, inbox, command queue and dead letters.
	{pkg: "outbox", local: withConsumerRuntime("outbox/internal/subscribe"), external: [][]string{ids, pgx, syncTools, watermill}},
	{
		pkg: "outbox/commands",
		local: withConsumerRuntime(
			"aggregate", "aggregate/admission", "aggregate/bus", "internal/flow", "internal/ops/commandadmin",
			"internal/pg/eventrows", "internal/worker/logtail", "outbox", "outbox/commands/internal/...",
		),
		external: [][]string{ids, pgx, syncTools, codecs},
	},
	{
		pkg:      "outbox/commands/internal/wire",
		local:    []string{"aggregate", "aggregate/admission", "aggregate/bus", "eventstore", "internal/flow", "outbox"},
		external: [][]string{ids},
	},
	{pkg: "outbox/commands/internal/...", local: []string{"aggregate/bus", "eventstore", "internal/ops/commandadmin", "internal/worker/service"}, external: [][]string{ids, pgx}},
	{
		pkg: "outbox/deadletter",
		local: []string{
			"eventstore", "internal/ops/bulk", "internal/worker/parking", "internal/worker/registry",
			"internal/worker/retry", "internal/worker/service",
		},
		external: [][]string{ids, pgx},
	},
	{
		pkg:      "outbox/inbox",
		local:    withConsumerRuntime("outbox", "outbox/internal/subscribe"),
		external: [][]string{ids, pgx, syncTools, watermill},
	},
	{pkg: "outbox/internal/subscribe", local: []string{"internal/ctxvalue/brokerstatus", "internal/worker/service"}, external: [][]string{watermill}},

	// Broker adapters.
	brokerRule("jetstream", watermill[0]+"-nats", "github.com/nats-io/nats.go"),
	brokerRule("kafka", watermill[0]+"-kafka", "github.com/IBM/sarama"),
	brokerRule("rabbitmq", watermill[0]+"-amqp", "github.com/rabbitmq/amqp091-go"),
	brokerRule("redisstream", watermill[0]+"-redisstream", "github.com/redis/go-redis"),
	brokerRule("sqlqueue", watermill[0]+"-sql", pgx[0]),

	// Programs.
	{pkg: "cmd/...", local: []string{"..."}, external: [][]string{{anyModule}}},
	{pkg: "examples/...", local: []string{"..."}, external: [][]string{{anyModule}}},

	// Internal packages outside the groups below.
	{pkg: "internal/appview", local: []string{"eventstore"}, external: [][]string{pgx}},
	{pkg: "internal/backoff"},
	{pkg: "internal/broker", local: []string{"eventstore"}, external: [][]string{watermill}},
	{pkg: "internal/consumer", local: withConsumerRuntime("internal/worker/logtail"), external: [][]string{ids, pgx, syncTools}},
	{pkg: "internal/control"},
	{pkg: "internal/flow", local: []string{"eventstore", "internal/worker/retry"}, external: [][]string{ids}},
	{pkg: "internal/instrument", local: []string{"eventstore"}, external: [][]string{ids}},
	{pkg: "internal/instrument/attach", local: []string{"aggregate/bus"}, external: [][]string{pgx}},
	{pkg: "internal/roundtrip"},
	{pkg: "internal/safetext"},
	{pkg: "internal/sentinel"},
	{pkg: "internal/tagging"},
	{pkg: "internal/tagging/verdict", local: []string{"eventstore"}},
	{
		pkg:      "internal/versions",
		local:    []string{"eventstore", "internal/pg/eventrows", "internal/worker/parking", "internal/worker/registry"},
		external: [][]string{ids, pgx},
	},

	// Values carried in a context.
	{pkg: "internal/ctxvalue/brokerstatus"},
	{pkg: "internal/ctxvalue/joined", local: []string{"eventstore"}},
	{pkg: "internal/ctxvalue/keydetail"},
	{pkg: "internal/ctxvalue/prefetch", local: []string{"eventstore", "snapshot"}},
	{pkg: "internal/ctxvalue/replay"},
	{pkg: "internal/ctxvalue/tenancy", local: []string{"eventstore"}},
	{pkg: "internal/ctxvalue/stage", local: []string{"eventstore"}, external: [][]string{ids}},

	// Evolution of stored types.
	{pkg: "internal/evolution/buildid"},
	{
		pkg:      "internal/evolution/names",
		local:    []string{"internal/worker/registry", "internal/evolution/shapecheck"},
		external: [][]string{pgx},
	},
	{pkg: "internal/evolution/shape"},
	{pkg: "internal/evolution/shapecheck", local: []string{"eventstore", "internal/worker/registry"}, external: [][]string{pgx}},
	{pkg: "internal/evolution/stored", local: []string{"eventstore"}, external: [][]string{codecs}},
	{pkg: "internal/evolution/upcast"},
	{pkg: "internal/evolution/wording"},

	// Operator queries and actions.
	{
		pkg: "internal/ops/browse",
		local: []string{
			"eventstore", "eventstore/postgres", "internal/appview", "internal/evolution/shapecheck", "internal/ops/bulk",
			"internal/ops/statussql", "internal/pg/eventrows", "outbox/commands",
		},
		external: [][]string{ids, pgx, codecs, {protobuf}},
	},
	{pkg: "internal/ops/bulk", local: []string{"eventstore", "internal/worker/retry"}, external: [][]string{ids, pgx}},
	{pkg: "internal/ops/commandadmin", local: []string{"eventstore", "internal/ops/bulk", "outbox"}, external: [][]string{ids, pgx}},
	{pkg: "internal/ops/eventtable", local: []string{"eventstore", "internal/consumer"}, external: [][]string{pgx, codecs}},
	{pkg: "internal/ops/finding"},
	{
		pkg:      "internal/ops/findingstore",
		local:    []string{"eventstore", "eventstore/privacy/erasure", "internal/pg/eventrows"},
		external: [][]string{pgx},
	},
	{pkg: "internal/ops/mover", local: []string{"eventstore", "eventstore/postgres", "internal/ops/tagadmin", "internal/pg/eventrows"}, external: [][]string{pgx}},
	{
		pkg: "internal/ops/overview",
		local: []string{
			"eventstore/privacy/erasure", "internal/flow", "internal/ops/bulk", "internal/ops/commandadmin", "internal/ops/findingstore", "internal/ops/tagadmin",
			"internal/ops/statussql", "internal/versions", "internal/worker/registry", "internal/worker/retry",
			"outbox/deadletter", "projection/admin", "saga/admin", "saga/schedule",
		},
		external: [][]string{pgx},
	},
	{pkg: "internal/ops/statussql", local: []string{"internal/worker/registry"}},
	{
		pkg:      "internal/ops/tagadmin",
		local:    []string{"eventstore", "internal/ops/bulk", "internal/ops/statussql", "internal/pg/eventrows", "internal/pg/tagsql"},
		external: [][]string{pgx},
	},
	{pkg: "internal/ops/storenames", local: []string{"internal/ops/browse"}, external: [][]string{pgx}},
	{
		pkg:      "internal/ops/transfer",
		local:    []string{"eventstore", "eventstore/postgres", "eventstore/privacy/erasure", "internal/pg/eventrows", "internal/versions"},
		external: [][]string{ids, pgx, {"golang.org/x/text"}},
	},
	{
		pkg:      "internal/ops/viewcheck",
		local:    withConsumerRuntime("internal/pg/eventrows", "internal/versions"),
		external: [][]string{ids, pgx, syncTools},
	},

	// PostgreSQL helpers.
	{pkg: "internal/pg/callertx", local: []string{"eventstore"}, external: [][]string{pgx}},
	{pkg: "internal/pg/eventrows", local: []string{"eventstore"}, external: [][]string{ids, pgx}},
	{pkg: "internal/pg/outage"},
	{pkg: "internal/pg/tenantsql", local: []string{"eventstore", "internal/ops/statussql"}, external: [][]string{pgx}},
	{pkg: "internal/pg/pagesize", local: []string{"eventstore"}},
	{pkg: "internal/pg/pgsql", external: [][]string{pgx}},
	{pkg: "internal/pg/placement", local: []string{"eventstore"}, external: [][]string{pgx}},
	{pkg: "internal/pg/tagsql", local: []string{"eventstore", "internal/pg/eventrows"}, external: [][]string{pgx}},

	// Personal data.
	{pkg: "internal/privacy/keyring", external: [][]string{ids, pgx}},
	{pkg: "internal/privacy/personal", external: [][]string{ids, codecs}},

	// Parts of background workers.
	{pkg: "internal/worker/crash", local: []string{"internal/worker/registry", "internal/worker/service"}, external: [][]string{pgx}},
	{pkg: "internal/worker/handlertx", local: withConsumerRuntime("internal/versions"), external: [][]string{pgx}},
	{
		pkg: "internal/worker/lease",
		local: []string{
			"eventstore", "internal/worker/crash", "internal/worker/parking", "internal/worker/registry",
			"internal/worker/retry", "internal/worker/service",
		},
		external: [][]string{pgx},
	},
	{pkg: "internal/worker/logtail", local: []string{"eventstore"}, external: [][]string{syncTools}},
	{
		pkg:      "internal/worker/parking",
		local:    []string{"eventstore", "internal/worker/registry", "internal/worker/retry"},
		external: [][]string{ids, pgx},
	},
	{pkg: "internal/worker/registry", local: []string{"eventstore"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/report", local: []string{"eventstore", "internal/worker/registry"}, external: [][]string{pgx}},
	{pkg: "internal/worker/routeinfo", external: [][]string{ids}},
	{pkg: "internal/worker/staging", local: []string{"eventstore"}, external: [][]string{ids, pgx}},
	{pkg: "internal/worker/retry", local: []string{"eventstore"}},
	{pkg: "internal/worker/retry/retrytest", local: []string{"eventstore", "internal/worker/retry"}},
	{pkg: "internal/worker/service", local: []string{"eventstore", "internal/worker/retry"}, external: [][]string{pgx, syncTools}},
	{
		pkg:      "internal/worker/timers",
		local:    []string{"eventstore", "internal/worker/retry", "internal/worker/service"},
		external: [][]string{ids, pgx, syncTools},
	},

	// Helpers for this module's tests.
	{pkg: "internal/testkit/apptest", local: append([]string{""}, library...), external: [][]string{pgx, watermill}},
	{pkg: "internal/testkit/cmptest", external: [][]string{testTools}},
	{
		pkg:      "internal/testkit/livetest",
		local:    []string{"eventstore/...", "internal/testkit/pgserver", "internal/testkit/pgtest", "internal/testkit/testscale"},
		external: [][]string{pgx, testTools},
	},
	{
		pkg:      "internal/testkit/pgcontainer/...",
		local:    []string{"internal/testkit/pgserver"},
		external: [][]string{{testcontainers, "github.com/moby/moby/api"}},
	},
	{pkg: "internal/testkit/pgserver", external: [][]string{pgx}},
	{pkg: "internal/testkit/pgtest", local: []string{"eventstore/postgres", "internal/testkit/pgserver"}, external: [][]string{pgx}},
	{pkg: "internal/testkit/shapetest"},
	{pkg: "internal/testkit/testscale"},

	// Checks of the whole module.
	{pkg: "internal/checks/archtest"},
	{pkg: "internal/checks/boundaries"},
	{pkg: "internal/checks/docs"},
	{pkg: "internal/checks/e2e"},
	{pkg: "internal/checks/linearizability"},
	{pkg: "internal/checks/release"},
	{pkg: "internal/checks/release/...", local: []string{"..."}, external: [][]string{pgx, syncTools, watermill}},
	{pkg: "internal/checks/tenants"},
	{pkg: "internal/checks/valuetest"},
}
