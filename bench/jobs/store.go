package jobs

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

const (
	tenantCount = 120
	viewCount   = 10
	// totalViews of the views in a store with tenants are keyed by day instead of by stream. A store without tenants has
	// none, because a deletion there rebuilds such a view from the whole log.
	totalViews   = 3
	streamEvents = 20
	// smallStreams is the number of streams of a small tenant, whatever the size of the store.
	smallStreams = 5
	// One in personalEvery of the other streams has a personal field, and so a key and a snapshot.
	personalEvery = 10
	// interleaved streams of the large tenants are written at a time.
	interleaved = 10
)

type (
	event  interface{ accountEvent() }
	opened struct {
		Holder string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	posted struct {
		Cents int64
		Day   string
	}
)

func (opened) accountEvent() {}
func (posted) accountEvent() {}

var events = eventstore.NewCatalog(eventstore.TypeOf[opened]("account.opened"), eventstore.TypeOf[posted]("account.posted"))

// row is the state of an account, and the row of every view.
type row struct {
	Email string
	Cents int64
}

func (r row) evolve(e event) row {
	switch e := e.(type) {
	case opened:
		r.Email = e.Email
	case posted:
		r.Cents += e.Cents
	}
	return r
}

func fold[E event](r row, e projection.Event[E]) row { return r.evolve(e.Payload) }

func accountView(n int) projection.View[string, row] {
	return projection.View[string, row]{Name: fmt.Sprint("accounts", n), Version: 1, Events: events, Folds: []projection.Fold[string, row]{
		projection.On(projection.ByStream, fold[opened]),
		projection.On(projection.ByStream, fold[posted]),
	}}
}

// totalView has a row for each day, and keeps the newest holder's address in the row "newest".
func totalView(n int) projection.View[string, row] {
	return projection.View[string, row]{Name: fmt.Sprint("totals", n), Version: 1, Events: events, Folds: []projection.Fold[string, row]{
		projection.On(func(projection.Event[opened]) string { return "newest" }, fold[opened]),
		projection.On(func(e projection.Event[posted]) string { return e.Payload.Day }, fold[posted]),
	}}
}

// store is a running App with its history.
type store struct {
	pool         *pgxpool.Pool
	app          *daybook.App
	accounts     *aggregate.Repository[row, event]
	tenants      bool
	accountViews []projection.View[string, row]
	totalViews   []projection.View[string, row]
	folded       atomic.Int64 // the events that loads have replayed
}

func newStore(pool *pgxpool.Pool, tenants bool, keyset string) *store {
	s := &store{pool: pool, tenants: tenants}
	s.app = daybook.New(pool, daybook.Config{
		Tenants: tenants,
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)},
		Logger:  slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	account := aggregate.Define("account", func(r row, e event) row {
		s.folded.Add(1)
		return r.evolve(e)
	}, events)
	s.accounts = daybook.Aggregate(s.app, account, s.app.Snapshots(snapshot.Every(streamEvents)))
	for n := range viewCount {
		if tenants && n < totalViews {
			s.totalViews = append(s.totalViews, totalView(n))
			s.app.Project(totalView(n))
		} else {
			s.accountViews = append(s.accountViews, accountView(n))
			s.app.Project(accountView(n))
		}
	}
	return s
}

// accountID names an account. The first tenants are the small ones. A store without tenants has the same IDs.
type accountID struct{ tenant, number int }

func (id accountID) String() string { return fmt.Sprintf("%d.%d", id.tenant, id.number) }

func (id accountID) holder() string { return "holder-" + id.String() }

func (id accountID) stream() eventstore.StreamID {
	return eventstore.NewStreamID("account", id.String())
}

func (id accountID) isPersonal() bool {
	return id.tenant < smallTenants || id.number%personalEvery == 0
}

// largeAccount returns the nth account of the large tenants, which take turns.
func largeAccount(n int) accountID {
	const large = tenantCount - smallTenants
	return accountID{smallTenants + n%large, n / large}
}

func smallAccount(n int) accountID { return accountID{n / smallStreams, n % smallStreams} }

// tenantName returns "" in a store without tenants.
func (s *store) tenantName(tenant int) string {
	if !s.tenants {
		return ""
	}
	return "t" + strconv.Itoa(tenant)
}

func (s *store) as(ctx context.Context, tenant int) context.Context {
	if !s.tenants {
		return ctx
	}
	return daybook.WithTenant(ctx, s.tenantName(tenant))
}

// seed imports about size events, lets the views catch up, and takes the snapshots.
func (s *store) seed(ctx context.Context, size int) error {
	for tenant := 0; s.tenants && tenant < tenantCount; tenant++ {
		if err := s.app.Tenants().Add(ctx, s.tenantName(tenant)); err != nil {
			return err
		}
	}
	log, err := s.app.Open(ctx)
	if err != nil {
		return err
	}
	if _, err := log.Import(ctx, s.history(size), postgres.ImportConfig{}); err != nil {
		return err
	}
	if _, err := s.pool.Exec(ctx, "ANALYZE"); err != nil {
		return err
	}
	var ids []accountID
	for n := range smallTenants * smallStreams {
		ids = append(ids, smallAccount(n))
	}
	for n := range size / streamEvents {
		if id := largeAccount(n); id.isPersonal() {
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		if err := s.accounts.Snapshots().Rebuild(s.as(ctx, id.tenant), id.String()); err != nil {
			return err
		}
	}
	if err := s.app.WaitIdle(ctx); err != nil {
		return err
	}
	_, err = s.pool.Exec(ctx, "VACUUM ANALYZE")
	return err
}

// history yields size events of the large tenants. The events of the small tenants lie evenly between them.
func (s *store) history(size int) func(yield func(eventstore.RecordedEvent, error) bool) {
	const smallAccounts = smallTenants * smallStreams
	gap := size / (smallAccounts * streamEvents)
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for i := range size {
			id := largeAccount(i/(interleaved*streamEvents)*interleaved + i%interleaved)
			if !yield(s.recorded(id, i/interleaved%streamEvents+1)) {
				return
			}
			if n := i / gap; i%gap == 0 && n < smallAccounts*streamEvents && !yield(s.recorded(smallAccount(n%smallAccounts), n/smallAccounts+1)) {
				return
			}
		}
	}
}

func dayOf(version int) string { return "day" + strconv.Itoa(version) }

// recorded returns an event of an account. Each posting is one cent, on the day of its version.
func (s *store) recorded(id accountID, version int) (eventstore.RecordedEvent, error) {
	var payload event = posted{Cents: 1, Day: dayOf(version)}
	if version == 1 && id.isPersonal() {
		payload = opened{Holder: id.holder(), Email: id.holder() + "@example.com"}
	}
	data, err := events.Encode(payload)
	data.ID = uuid.New()
	data.Metadata.Tenant = s.tenantName(id.tenant)
	return eventstore.RecordedEvent{
		Stream:     id.stream().InTenant(data.Metadata.Tenant),
		Version:    eventstore.Version(version),
		RecordedAt: time.Now(),
		EventData:  data,
	}, err
}
