package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// moveMarker is in all data of the tenant that moves.
const moveMarker = "M4RKmove"

type moveEffect struct{ Name string }

// moveShop is an application with every kind of effect. It counts the effects of all its Apps together.
type moveShop struct {
	cfg     daybook.Config
	members map[*daybook.App]*aggregate.Repository[deletionMember, deletionJoined]
	tickets map[*daybook.App]*aggregate.Repository[int, seatTaken]
	hourly  *window.View[int]

	mu      sync.Mutex
	effects map[string]int
}

func moveConfig(t *testing.T) daybook.Config {
	return daybook.Config{
		MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
}

func newMoveShop(t *testing.T) *moveShop {
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	m := &moveShop{
		cfg: moveConfig(t), effects: map[string]int{}, tickets: map[*daybook.App]*aggregate.Repository[int, seatTaken]{},
		members: map[*daybook.App]*aggregate.Repository[deletionMember, deletionJoined]{},
	}
	m.cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	m.cfg.MaxConns += keyring.Conns
	return m
}

func (m *moveShop) record(effect string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.effects[effect]++
}

func (m *moveShop) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		m.record("message " + msg.UUID)
	}
	return nil
}

func (*moveShop) Close() error { return nil }

func (m *moveShop) register(app *daybook.App) {
	m.members[app] = daybook.Aggregate(app, deletionType, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	m.tickets[app] = daybook.Aggregate(app, ticketType)
	daybook.Command(app, "member.join", m.members[app], deletionJoin.Decide)
	bus.Handle(app.Bus(), bus.TypeOf[moveEffect]("effect", bus.WithoutKey()), func(_ context.Context, e moveEffect) (bus.Reply, error) {
		m.record(e.Name)
		return bus.Reply{}, nil
	})
	emit := func(ctx context.Context, tx pgx.Tx, name string) error {
		unrelated := tenancy.AsWorker(context.Background(), tenancy.From(ctx)) // only tx shows that an event is replayed
		_, err := app.WithTx(tx).Enqueue(unrelated, name, moveEffect{name})
		return err
	}
	m.hourly = window.New(window.Config[int]{Name: "hourly", Version: 1, Events: seatEvents, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[seatTaken]) (string, time.Time) { return e.Payload.Show, e.RecordedAt },
			func(n int, _ projection.Event[seatTaken]) (int, error) { return n + 1, nil })},
		OnFire: func(ctx context.Context, tx pgx.Tx, _ window.Row[int]) error { return emit(ctx, tx, "fire") }})
	notes := deletionCopy("notes", "tenant", true)
	notes.Handlers = append(notes.Handlers, projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[deletionJoined]) error {
		return emit(ctx, tx, "handler "+e.Payload.Note)
	}))
	app.Project(m.hourly, notes, deletionView("own", 1, false, false), deletionView("own_inline", 1, true, false))
	app.Sagas(saga.Define(saga.Process[sagasBooking]{
		Name: "welcome", Version: 1, Events: deletionEvents,
		Start: saga.StartOn(func(e saga.Event[deletionJoined]) sagasBooking {
			return sagasBooking{e.Payload.Note, e.Payload.User, e.Payload.Email}
		}),
		Steps: []saga.Step[sagasBooking]{{Name: "mail", NothingToUndo: "test", Do: saga.Call(func(_ context.Context, b sagasBooking, _ saga.Invocation) (struct{}, error) {
			m.record("saga " + b.ID)
			return struct{}{}, nil
		}, nil)}},
	}))
	app.Publish("events"+app.Shard(), m)
}

func moveJoin(id string) deletionJoin {
	return deletionJoin{User: id + moveMarker, Email: id + "@example.com", Note: id + moveMarker}
}

// moveSend sends a member's command with a key. The members use each kind of scope.
func moveSend(ctx context.Context, app *daybook.App, id string) (bus.Reply, error) {
	opts := []bus.SendOption{bus.WithKey(id + moveMarker)}
	switch id {
	case "closed":
		ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "ann"})
	case "partner":
		opts = append(opts, bus.InScope("partner"))
	}
	return app.Send(ctx, id, moveJoin(id), opts...)
}

var moveMembers = []string{"plain", "closed", "partner", "deleted", "forgotten"}

// fill stores the data that verify expects, and returns a token.
func (m *moveShop) fill(ctx context.Context, t *testing.T, app *daybook.App, owner *pgxpool.Pool) (token eventstore.Token) {
	for _, id := range moveMembers {
		reply, err := moveSend(ctx, app, id)
		livetest.Check(t, err)
		token = reply.Token
	}
	_, err := m.tickets[app].Handle(ctx, "1", func(int) ([]seatTaken, error) { return []seatTaken{{"A1", moveMarker}, {"A2", moveMarker}}, nil })
	_, flushErr := m.hourly.Flush(ctx, app.Store())
	livetest.Check(t, errors.Join(err, flushErr, apptest.WaitIdle(t, app)))
	livetest.Exec(t, owner, `UPDATE daybook.streams SET closed = true WHERE stream_id LIKE 'member-%closed'`)
	livetest.Exec(t, owner, `UPDATE daybook.streams SET truncated_before = 2 WHERE stream_id LIKE 'ticket-%'`)
	var wg sync.WaitGroup
	wg.Go(func() { _, err = app.Forget(ctx, "forgotten"+moveMarker, "ops", "ticket 7") })
	_, deleteErr := app.DeleteStream(ctx, deletionType.Stream("deleted"), "ops", "ticket 8")
	wg.Wait()
	livetest.Check(t, errors.Join(err, deleteErr))
	return token
}

// verify checks the data of tenant acme without waiting for any worker.
func (m *moveShop) verify(ctx context.Context, t *testing.T, app *daybook.App, pool *pgxpool.Pool) {
	t.Helper()
	for id, want := range map[string]string{"plain": "plain@example.com", "closed": "closed@example.com", "forgotten": privacy.Erased} {
		row, rowErr := deletionView("own", 1, false, false).Get(ctx, pool, id)
		inline, inlineErr := deletionView("own_inline", 1, true, false).Get(ctx, pool, id)
		loaded, err := m.members[app].Load(ctx, id)
		if err := errors.Join(err, rowErr, inlineErr); err != nil || row.Email != want || inline.Email != want || loaded.State.Email != want {
			t.Errorf("%s is %+v with the rows %+v and %+v, %v, want %q", id, loaded.State, row, inline, err, want)
		}
	}
	if rows, _, err := m.hourly.Find(ctx, pool, projection.Query{}); err != nil || len(rows) != 1 || rows[0].Value != 2 || rows[0].Status != window.Final {
		t.Errorf("got the windows %+v, %v, want a final one of 2", rows, err)
	}
	got := livetest.QueryColumn[string](t, pool, `
SELECT note FROM notes_v1.notes WHERE note LIKE 'plain%' UNION ALL SELECT reason FROM daybook.erasures WHERE completed_at IS NOT NULL AND subject LIKE '%acme/%'
UNION ALL SELECT 'truncated ' || stream_id FROM daybook.streams WHERE truncated_before = 2 ORDER BY 1`)
	if want := []string{"plain" + moveMarker, "ticket 7", "ticket 8", "truncated ticket-acme/1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, id := range []string{"plain", "closed", "partner"} {
		if reply, err := moveSend(ctx, app, id); err != nil || !reply.Repeated || reply.Version != 1 {
			t.Errorf("the retry for %s got %+v, %v, want its stored answer", id, reply, err)
		}
	}
	_, err := app.Send(ctx, "plain", moveJoin("other"), bus.WithKey("plain"+moveMarker))
	wantIs(t, err, eventstore.ErrReusedKey)
	for id, want := range map[string]error{"closed": eventstore.ErrStreamClosed, "deleted": eventstore.ErrStreamDeleted, "forgotten": privacy.ErrForgotten} {
		_, err = app.Send(ctx, id, moveJoin(id))
		wantIs(t, err, want)
	}
	_, err = aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
		if sold, err := seatsSold.Read(w, moveMarker); sold != 2 {
			return fmt.Errorf("the tag has %d events, %v, want 2", sold, err)
		}
		return m.tickets[app].In(w, "2").Decide(func(int) ([]seatTaken, error) { return []seatTaken{{"A1", "other"}}, nil })
	})
	wantIs(t, err, eventstore.ErrTaken)
	deletionVerify(t, app)
}

// wantEffectsOnce checks that no effect was repeated, and that none of fill or of the further members is missing.
func (m *moveShop) wantEffectsOnce(t *testing.T, further ...string) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.effects["fire"] += 0
	for _, id := range slices.Concat(moveMembers, further) {
		m.effects["saga "+id+moveMarker] += 0
		m.effects["handler "+id+moveMarker] += 0
	}
	for effect, n := range m.effects {
		if n != 1 {
			t.Errorf("%s happened %d times", effect, n)
		}
	}
}

// moveWriters starts two writers, which retry while the tenant moves. stop returns the IDs that they have written.
func moveWriters(t *testing.T, send func(id string) error) (stop func() []string) {
	var wg sync.WaitGroup
	var done, refused atomic.Bool
	var ids [2][]string
	for w := range ids {
		wg.Go(func() {
			pace := time.NewTicker(150 * time.Millisecond)
			defer pace.Stop()
			for ; !done.Load() && len(ids[w]) < 2000; <-pace.C {
				id := fmt.Sprintf("w%d-%d", w, len(ids[w]))
				if err := send(id); err == nil {
					ids[w] = append(ids[w], id)
				} else if refused.Store(true); !eventstore.IsRetryable(err) {
					t.Errorf("a writer got %v, want a retryable error", err)
					return
				}
			}
		})
	}
	stop = sync.OnceValue(func() []string {
		done.Store(true)
		if wg.Wait(); !refused.Load() {
			t.Error("no writer met the move")
		}
		return slices.Concat(ids[:]...)
	})
	t.Cleanup(func() { stop() })
	return stop
}

func moveStart(t *testing.T, pools shardsPools, cfg daybook.Config, register func(*daybook.App)) (_ *daybook.Shards, acme context.Context) {
	s := daybook.NewShards(pools, cfg, register)
	t.Cleanup(s.Close)
	livetest.Check(t, s.Migrate(t.Context()))
	livetest.Check(t, s.Add(t.Context(), "acme", "s1"))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	return s, daybook.WithTenant(t.Context(), "acme")
}

// moveFail makes a store refuse the rows of a table that meet a condition, until repair is called.
func moveFail(t *testing.T, pool *pgxpool.Pool, table, condition string) (repair func()) {
	livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" ADD CONSTRAINT broken CHECK (NOT ("+condition+")) NOT VALID")
	return func() { livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" DROP CONSTRAINT broken") }
}
