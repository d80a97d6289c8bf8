package archtest

// neverReach lists the dependencies that a package must not have, directly or indirectly.
var neverReach = []struct{ pkg, prefix, why string }{
	{"eventstore", pgx[0], "the core is independent of PostgreSQL"},
	{"eventstore/memory", pgx[0], "the in-memory store is independent of PostgreSQL"},
	{"snapshot", pgx[0], "the core is independent of PostgreSQL"},
	{"aggregate", pgx[0], "a domain compiles without PostgreSQL"},
	{"aggregate/aggregatetest", pgx[0], "a domain's tests run without PostgreSQL"},
	{"aggregate/bus", pgx[0], "the command bus is independent of PostgreSQL"},
	{"aggregate/commandhttp", pgx[0], "the HTTP API is independent of PostgreSQL"},
	{"", telemetry[0], "only programs that import package telemetry link OpenTelemetry"},
	{"telemetry", telemetry[0] + "/sdk", "the application chooses the SDK"},
	{"", module + "eventstore/protobuf", "only programs that import the codec link it"},
	{"aggregate/aggregatetest", protobuf, "a domain and its tests compile without protobuf"},
	{"projection", module + "eventstore/postgres", "projections take the log as an interface"},
	{"saga", module + "eventstore/postgres", "sagas take the log as an interface"},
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

// restrictedModules lists third-party modules that only the given packages and their subpackages may import.
var restrictedModules = []struct {
	prefix string
	pkgs   []string
	tests  []string // further packages that may import the module in their tests
}{
	{testcontainers, []string{"internal/testkit/pgcontainer"}, nil},
	// Only App, the outbox packages, programs and test helpers use a message broker.
	{watermill[0], []string{"", "daybooktest", "outbox", "examples", "bench", "integration", "internal/broker", "internal/checks/release", "internal/checks/e2e", "internal/testkit/apptest"}, []string{"projection", "saga", "internal/checks/tenants"}},
}
