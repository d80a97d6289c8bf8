package archtest

const module = "github.com/daybook-go/daybook/"

// Third-party modules, as import path prefixes.
const (
	pgx            = "github.com/jackc/pgx/v5"
	watermill      = "github.com/ThreeDotsLabs/watermill"
	openTelemetry  = "go.opentelemetry.io/otel"
	testcontainers = "github.com/testcontainers/testcontainers-go"
	protobuf       = "google.golang.org/protobuf"
	cobra          = "github.com/spf13/cobra"
)

// layer is a set of packages that may import each other.
type layer struct {
	name string
	// trees lists packages without the module path. Each includes the packages below it, unless a longer entry names them.
	trees []string
}

// layers lists the layers from the lowest up. A package must not depend on a higher layer, directly or indirectly.
//
// There are two exceptions. Every layer may use the shared packages of internal/, as long as they do not lead it to a
// higher layer. Packages whose name ends in test may use internal/testkit.
var layers = []layer{
	{"domain", []string{"aggregate", "eventstore", "snapshot", "internal/command/buses"}},
	{"storage", []string{"eventstore/postgres", "eventstore/privacy", "internal/store/pgstore"}},
	{"workers", []string{"outbox", "projection", "saga"}},
	{shared, []string{"internal", "internal/app/instrument"}},
	{"wiring", []string{"", "internal/app", "internal/ops"}},
	{"tools", []string{"console", "daybooktest", "telemetry"}},
	{"programs", []string{"cmd", "examples", "internal/checks", "internal/testkit"}},
}

const shared = "shared"

// group is a folder of internal/, with the rule for what its packages may import besides each other. A package belongs to
// the innermost group that holds it.
type group struct {
	name string
	// groups lists other groups, and public lists single packages outside internal/. Each may be anything.
	groups, public string
	withoutPgx     bool
}

const anything = "*"

// groups lists every group. Its doc.go states its rule, and lists its packages.
var groups = []group{
	{name: "base", withoutPgx: true},
	{name: "base/ctxvalue", groups: "base command", public: "eventstore snapshot", withoutPgx: true},
	{name: "command", groups: "app/instrument base base/ctxvalue privacy", public: "eventstore snapshot", withoutPgx: true},
	{name: "privacy", groups: "base base/ctxvalue store"},
	{name: "store", groups: "base base/ctxvalue command evolution privacy", public: "eventstore"},
	{name: "app/instrument", groups: "base command evolution store", public: "eventstore aggregate/bus"},
	{name: "evolution", groups: "base base/ctxvalue command privacy projection saga/flow store worker", public: "eventstore"},
	{name: "saga/flow", groups: "base base/ctxvalue command evolution privacy worker", public: "eventstore", withoutPgx: true},
	{name: "worker", groups: belowFeatures, public: "eventstore"},
	{name: "projection", groups: belowFeatures, public: "eventstore"},
	{name: "messaging", groups: belowFeatures, public: "eventstore"},
	{name: "command/dispatch", groups: belowFeatures + " messaging", public: "aggregate aggregate/admission aggregate/bus eventstore outbox"},
	{name: "saga", groups: belowFeatures + " command/dispatch", public: "eventstore"},
	{name: "ops", groups: belowOps, public: anything},
	{name: "app", groups: belowOps + " ops", public: anything},
	{name: "testkit", groups: belowOps + " ops app", public: anything},
	{name: "checks", groups: anything, public: anything},
}

// engines lists the packages that run what a public package declares. They follow the rule of [engine] in place of that
// of their folder. Of the groups, only those that name it may import them, and no public package of a feature does.
var engines = []string{
	"internal/store/pgstore", "internal/command/buses", "internal/command/dispatch", "internal/projection/projector",
	"internal/saga/sagamanager", "internal/saga/scheduler", "internal/messaging/delivery", "internal/messaging/inboxworker",
}

var engine = group{name: "engine", groups: belowOps, public: anything}

// reachEngines lists the public packages that may import an engine, besides test kits and programs.
var reachEngines = []string{"", "console", "projection/window"}

const (
	belowFeatures = "app/instrument base base/ctxvalue command evolution privacy saga/flow store worker"
	belowOps      = belowFeatures + " command/dispatch engine messaging projection saga"
)

// testedWithoutApp lists the packages that App passes values to. The rules keep them from importing the root package, and
// their tests must not import it either.
var testedWithoutApp = []string{"internal/command/ability", "internal/app/preflight", "internal/app/speedups", "internal/app/wiring"}

// referenceApplications lists the examples that users copy into a module of their own, with their tests.
var referenceApplications = []string{"examples/checkout", "examples/ledger", "examples/moving", "examples/orders"}

// neverReach lists the dependencies that a package must not have, directly or indirectly.
var neverReach = []struct{ pkg, prefix, why string }{
	{"eventstore", pgx, "the core is independent of PostgreSQL"},
	{"eventstore/memory", pgx, "the in-memory store is independent of PostgreSQL"},
	{"snapshot", pgx, "the core is independent of PostgreSQL"},
	{"aggregate", pgx, "a domain compiles without PostgreSQL"},
	{"aggregate/aggregatetest", pgx, "a domain's tests run without PostgreSQL"},
	{"aggregate/bus", pgx, "the command bus is independent of PostgreSQL"},
	{"aggregate/commandhttp", pgx, "the HTTP API is independent of PostgreSQL"},
	{"internal/command/ability", module + "aggregate", "stores declare their abilities without knowing repositories"},
	{"", openTelemetry, "only programs that import package telemetry link OpenTelemetry"},
	{"telemetry", openTelemetry + "/sdk", "the application chooses the SDK"},
	{"", module + "eventstore/protobuf", "only programs that import the codec link it"},
	{"aggregate/aggregatetest", protobuf, "a domain and its tests compile without protobuf"},
	{"internal/messaging/delivery", module + "internal/store/pgstore", "the relay takes the outbox as an interface"},
	{"internal/saga/sagamanager", module + "internal/store/pgstore", "sagas take the log as an interface"},
	{"projection", module + "eventstore/postgres", "projections take the log as an interface"},
	{"saga", module + "eventstore/postgres", "a saga is declared without a store"},
	{"outbox", module + "eventstore/postgres", "a consumer of messages needs no store"},
	{"examples/ledger/journal", pgx, "a domain compiles without PostgreSQL"},
	{"examples/ledger/account", pgx, "a domain compiles without PostgreSQL"},
	{"examples/ledger/entry", pgx, "a domain compiles without PostgreSQL"},
	{"examples/ledger/book", pgx, "a domain compiles without PostgreSQL"},
	{"examples/checkout/order", pgx, "a domain compiles without PostgreSQL"},
	{"examples/checkout/payment", pgx, "a domain compiles without PostgreSQL"},
	{"examples/checkout/shipping", pgx, "a domain compiles without PostgreSQL"},
	{"examples/checkout/stock", pgx, "a domain compiles without PostgreSQL"},
}

// restrictedModules lists third-party modules that only the given packages and their subpackages may import.
var restrictedModules = []struct {
	prefix string
	pkgs   []string
	tests  []string // further packages that may import the module in their tests
}{
	{testcontainers, []string{"internal/testkit/pgcontainer"}, nil},
	{cobra, []string{"cmd", "examples"}, nil},
	{openTelemetry, []string{"telemetry", "examples"}, []string{"internal/checks"}},
	// Only App, the outbox packages, programs and test helpers use a message broker.
	{watermill, []string{"", "daybooktest", "outbox", "examples", "internal/messaging", "internal/app/wiring", "internal/checks", "internal/testkit"}, []string{"projection", "saga", "internal/app/preflight", "internal/command/dispatch", "internal/saga"}},
}
