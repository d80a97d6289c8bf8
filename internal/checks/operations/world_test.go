package operations

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

type storeKind int

const (
	anyStore storeKind = iota
	withTenants
	withoutTenants
)

// world is a running shop with everything around it.
//
// Each world is filled anew. A copy of a filled database would have undergone an operation already, and one process
// cannot open the keys of both a database and its copy.
type world struct {
	*testing.T
	*deployment
	outside *outside
	keyset  string
	release release
	tenants []*tenant
	lake    string // the directory of the history files

	successor      *deployment // the target of an adoption
	applied        []appliedOperation
	section        string // the stage and the feature of the next facts
	waitingWasRead bool
}

type appliedOperation struct {
	name   string
	target *tenant
}

// deployment is the shop's processes on a set of databases. The only database of a store without tenants has the name "".
type deployment struct {
	shops   map[string]*shop
	shards  *daybook.Shards // nil without tenants
	broker  *broker
	process interface {
		Migrate(context.Context) error
		Run(context.Context, ...daybook.Task) error
		ExportHistory(ctx context.Context, dir string, version int, more ...*eventstore.Catalog) (int, error)
		Close()
	}
	stop func()
}

// release is what an operation can change in the shop's code.
type release struct {
	version       int // of views and windows
	asyncContacts bool
	onFailure     projection.OnFailure
	sagaTimeout   time.Duration
	onRegretKey   func() // runs in the key function of a cancellation
}

// databases are pools by the name of their shard.
type databases = map[string]*pgxpool.Pool

// shop is the App of one database.
type shop struct {
	*daybook.App
	release
	pool     *pgxpool.Pool
	outside  *outside
	broker   *broker
	accounts *aggregate.Repository[Account, AccountEvent]
	tickets  *aggregate.Repository[int, SeatTaken]
	orders   *aggregate.Repository[Order, OrderEvent]
	vouchers *aggregate.Repository[int, Granted]
}

// firstTenant is the target of operations. Its name is a prefix of its neighbor's.
const firstTenant, neighbor = "acme", "acme-2"

func newWorld(t *testing.T, kind storeKind) *world { return newWorldOn(t, kind, newDatabase(t)) }

func newWorldOn(t *testing.T, kind storeKind, pool *pgxpool.Pool) *world {
	w := &world{T: t, release: release{version: 1}, outside: newOutside(), lake: t.TempDir(), keyset: filepath.Join(t.TempDir(), "keyset.json")}
	livetest.Check(t, privacy.AddLocalKey(w.keyset))
	if kind == withoutTenants {
		w.tenants = []*tenant{newTenant(w, firstTenant, "")}
		w.deployment = w.deploy(databases{"": pool}, newBroker(w.outside))
		return w
	}
	w.tenants = []*tenant{newTenant(w, firstTenant, "s1"), newTenant(w, neighbor, "s1")}
	w.deployment = w.deploy(databases{"s1": pool}, newBroker(w.outside))
	for _, tenant := range w.tenants {
		livetest.Check(t, w.shards.Add(t.Context(), tenant.name, tenant.shard))
	}
	return w
}

func newDatabase(t *testing.T) *pgxpool.Pool { return pgtest.New(t, pgtest.WithShortCaches()) }

func (w *world) config() daybook.Config {
	const poll = 250 * time.Millisecond
	cfg := daybook.Config{
		MaxConns: apptest.FewConns + keyring.Conns,
		Clock:    w.outside.now,
		Accept:   acceptedFindings,
		Logger:   slog.New(slog.NewTextHandler(logWriter{w.T}, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	cfg.Privacy.KMS = privacy.LocalKeyset(w.keyset)
	cfg.Projections.Attempts = 1
	cfg.Projections.OnFailure = w.release.onFailure
	cfg.Commands.Attempts = 100 // also lifts the time limit of retries
	inner.Of(&cfg).Commands.RetryClock = time.Now
	inner.Of(&cfg).RelayCleanEvery = time.Hour // the feature cleanup decides when
	cfg.Relay.Retention = 365 * day
	cfg.Sagas.Attempts = 1
	cfg.Sagas.Timeout = w.release.sagaTimeout
	cfg.Sagas.Poll = poll
	cfg.Schedules.Poll = poll
	inner.Of(&cfg).ScheduleRefresh = 2 * poll
	return cfg
}

// deploy migrates and starts the shop.
func (w *world) deploy(pools databases, b *broker) *deployment {
	d := w.newDeployment(pools, b)
	livetest.Check(w, d.process.Migrate(w.Context()))
	d.start(w.T)
	return d
}

func (w *world) newDeployment(pools databases, b *broker) *deployment {
	d := &deployment{shops: map[string]*shop{}, broker: b}
	register := func(app *daybook.App) {
		s := &shop{App: app, release: w.release, pool: pools[app.Shard()], outside: w.outside, broker: b}
		d.shops[app.Shard()] = s
		for _, f := range features {
			if f.register != nil {
				f.register(s)
			}
		}
	}
	if pool, found := pools[""]; found {
		app := daybook.New(pool, w.config())
		register(app)
		d.process = app
	} else {
		d.shards = daybook.NewShards(pools, w.config(), register)
		d.process = d.shards
	}
	w.Cleanup(d.process.Close)
	return d
}

func (d *deployment) start(t *testing.T) {
	stop := livetest.Start(t, func(ctx context.Context) error { return d.process.Run(ctx) })
	d.stop = func() {
		stop()
		d.process.Close()
	}
	for _, s := range d.shops {
		s.awaitStart(t)
	}
}

func (d *deployment) databases() databases {
	pools := databases{}
	for name, s := range d.shops {
		pools[name] = s.pool
	}
	return pools
}

func (s *shop) store(t testing.TB) *postgres.Store {
	t.Helper()
	store, err := s.Open(t.Context())
	livetest.Check(t, err)
	return store
}

// logWriter fails the test if the log contains an address, because logs cannot be erased.
type logWriter struct{ *testing.T }

func (l logWriter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "@example.com") {
		l.Errorf("the log has an address: %s", line)
	}
	return l.Output().Write(line)
}

// tenant is one customer of the shop. A store without tenants has one too, on the shard "".
type tenant struct {
	*world
	name    string
	shard   string
	deleted bool
	// movedFrom is the shard that the tenant has first moved away from.
	movedFrom string

	facts    facts
	finished map[string]bool // by feature

	// What the tenant's clients remember from before the operation.
	firstEvent eventstore.RecordedEvent
	token      eventstore.Token
	commands   map[string]uuid.UUID // by the name of the task
}

func newTenant(w *world, name, shard string) *tenant {
	return &tenant{world: w, name: name, shard: shard, facts: facts{}, finished: map[string]bool{}, commands: map[string]uuid.UUID{}}
}

func (t *tenant) shop() *shop { return t.shops[t.shard] }

// storedName is the tenant's name in the store, which is empty without tenants.
func (t *tenant) storedName() string {
	if t.shard == "" {
		return ""
	}
	return t.name
}

// ctx returns the context of a request. All its metadata has the tenant's mark.
func (t *tenant) ctx() context.Context {
	return eventstore.WithMetadata(t.Context(), eventstore.Metadata{
		Tenant: t.storedName(), Actor: t.mark("clerk"), CorrelationID: t.mark("request"), Headers: map[string]string{"till": t.mark("7")},
	})
}

// mark returns a text that occurs only in this tenant's data. Facts omit the mark, so another tenant's mark stands out.
func (t *tenant) mark(text string) string { return text + markOf(t.name) }

// markOf has no dash, at which a stored key would be divided.
func markOf(tenant string) string { return "~" + strings.ReplaceAll(tenant, "-", "_") + "~" }

func (t *tenant) email(person string) string { return t.mark(person) + "@example.com" }

// tenantOf returns the name of the tenant for which a handler runs.
func tenantOf(ctx context.Context) string {
	return cmp.Or(eventstore.MetadataFrom(ctx).Tenant, firstTenant)
}

func (t *tenant) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s of %s: %v", t.section, t.name, err)
	}
}
