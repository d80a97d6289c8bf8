package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// loseLastEvent does to a shelf what a failover to a lagging standby does.
func loseLastEvent(t *testing.T, pool *pgxpool.Pool, id string) {
	t.Helper()
	livetest.Exec(t, pool, fmt.Sprintf(`
		SET LOCAL session_replication_role = replica;
		WITH s AS (UPDATE daybook.streams SET version = version - 1, last_event_id = NULL WHERE stream_id = 'shelf-%s' RETURNING *)
		DELETE FROM daybook.events e USING s WHERE e.stream_id = s.stream_id AND e.version > s.version`, id))
}

// Between a command's read and its append, the event that it has read is lost, and another one takes its version.
func TestCommandAppendsNothingAfterALostEvent(t *testing.T) {
	t.Parallel()
	t.Run("alone", func(t *testing.T) {
		s := newQuietShop(t)
		testLostEvents(t, s.pool, s.store)
	})
	t.Run("in groups", func(t *testing.T) {
		s := newBusyShop(t)
		testLostEvents(t, s.pool, s.store)
	})
	t.Run("published", func(t *testing.T) {
		s := newBusyShop(t, eventstore.Route{Topic: "a"}, eventstore.Route{Topic: "b"})
		testLostEvents(t, s.pool, s.store)
	})
}

func TestLostEventsAreFoundUnderOtherChoices(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run("pooler", func(t *testing.T) {
		pool := pgtest.New(t)
		config := pool.Config()
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
		testLostEvents(t, pool, livetest.Store(t, livetest.Connect(t, config), pgstore.Config{MaxConns: 4, TransactionPooler: true}))
	})
	t.Run("inline handler", func(t *testing.T) {
		pool := pgtest.New(t)
		cfg := pgstore.Config{MaxConns: 4}
		cfg.Inline = livetest.InlineFunc(func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil })
		testLostEvents(t, pool, livetest.Store(t, pool, cfg))
	})
}

func testLostEvents(t *testing.T, pool *pgxpool.Pool, store aggregate.Store) {
	type decision = func(shelf) ([]event, error)
	shelves := aggregate.NewRepository(store, shelfType, aggregate.WithCache(1<<20))
	other := aggregate.NewRepository(livetest.Store(t, pool, pgstore.Config{MaxConns: 4}), shelfType)
	handle := func(id string, decide decision, opts ...aggregate.HandleOption) error {
		_, err := shelves.Handle(t.Context(), id, decide, opts...)
		return err
	}
	transact := func(id string, decide decision) error {
		_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
			return errors.Join(shelves.In(w, id+"_next").Decide(stock("pen")), shelves.In(w, id).Decide(decide))
		})
		return err
	}
	times := func(n int, decide decision) decision {
		return func(s shelf) ([]event, error) {
			events, err := decide(s)
			return slices.Repeat(events, n), err
		}
	}
	commands := map[string]func(string, decision) error{
		"one_event":   func(id string, decide decision) error { return handle(id, decide) },
		"few_events":  func(id string, decide decision) error { return handle(id, times(2, decide)) },
		"many_events": func(id string, decide decision) error { return handle(id, times(20, decide)) },
		"keyed": func(id string, decide decision) error {
			return handle(id, decide, aggregate.WithIdempotencyKey(id, aggregate.ForRequest(nil)))
		},
		"two_streams": transact,
		"only_read":   func(id string, decide decision) error { return transact(id, times(0, decide)) },
	}
	for name, command := range commands {
		// An older release leaves streams.last_event_id as it was.
		for _, history := range []string{"lost", "lost_unrecorded", "kept_unrecorded"} {
			id := name + "_" + history
			lost := strings.HasPrefix(history, "lost")
			must[aggregate.Result[shelf]](t)(other.Handle(t.Context(), id, stock("pen")))
			must[aggregate.Result[shelf]](t)(other.Handle(t.Context(), id, stock("glue")))
			decisions := 0
			err := command(id, func(s shelf) ([]event, error) {
				decisions++
				if decisions == 1 && lost {
					loseLastEvent(t, pool, id)
					must[aggregate.Result[shelf]](t)(other.Handle(t.Context(), id, stock("tape")))
				}
				if strings.HasSuffix(history, "unrecorded") {
					livetest.Exec(t, pool, "UPDATE daybook.streams SET last_event_id = NULL WHERE stream_id = 'shelf-' || $1", id)
				}
				return reserve("glue")(s)
			})
			if lost && !errors.Is(err, errOutOfStock) {
				t.Errorf("%s: got %v, want a refusal, because the glue was lost", id, err)
			}
			if !lost && (err != nil || decisions != 1) {
				t.Errorf("%s: got %v after %d decisions, want the first one stored", id, err, decisions)
			}
		}
	}
}

func TestConflictNamesALostEvent(t *testing.T) {
	t.Parallel()
	s := newQuietShop(t)
	s.writeElsewhere("a", stock("pen"))
	s.writeElsewhere("a", stock("glue"))
	shelves := aggregate.NewRepository(livetest.Store(t, s.pool, pgstore.Config{MaxConns: 4}), shelfType)
	_, err := shelves.Handle(t.Context(), "a", func(state shelf) ([]event, error) {
		loseLastEvent(t, s.pool, "a")
		s.writeElsewhere("a", stock("tape"))
		return reserve("glue")(state)
	}, aggregate.WithRetry(aggregate.Retry{Retries: -1}))
	if !errors.Is(err, eventstore.ErrConflict) || !strings.Contains(err.Error(), "failover or restore: retry") {
		t.Errorf("got %v, want a conflict that names its cause and remedy", err)
	}
}

// A read of several pages must not join the start of one history to the end of another.
func TestReadFailsIfAnEarlierPageWasLost(t *testing.T) {
	t.Parallel()
	const page = 1000
	s := newQuietShop(t)
	for id, want := range map[string]error{"lost": eventstore.ErrBusy, "kept": nil} {
		s.writeElsewhere(id, func(state shelf) ([]event, error) {
			events, err := stock("pen")(state)
			return slices.Repeat(events, page), err
		})
		var got error
		for e, err := range s.store.ReadStream(t.Context(), shelfType.Stream(id), eventstore.Range{}) {
			got = err
			if e.Version != page {
				continue
			}
			if id == "lost" {
				loseLastEvent(t, s.pool, id)
			}
			livetest.Exec(t, s.pool, "SELECT setval('daybook.log_position', nextval('daybook.log_position') + 10000000)")
			s.writeElsewhere(id, stock("tape"))
			s.writeElsewhere(id, stock("ink"))
		}
		if !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}
}

// unknownCodec may lose data, so its snapshots need a verification.
type unknownCodec struct{ eventstore.Codec }

func (unknownCodec) ContentType() string { return "unknown" }

// A load that audits a snapshot reads up to its version, and then reads the rest.
func TestAuditedLoadFailsIfItsFirstReadWasLost(t *testing.T) {
	t.Parallel()
	s := newQuietShop(t)
	s.writeElsewhere("a", stock("pen"))
	s.writeElsewhere("a", stock("glue"))
	failOver := func() {}
	typ := aggregate.Define("shelf", func(state shelf, e event) shelf {
		failOver()
		return state.Evolve(e)
	}, shelfCatalog)
	policy := snapshot.Every(100)
	policy.Codec = unknownCodec{eventstore.JSON}
	shelves := aggregate.NewRepository(s.store, typ, aggregate.WithSnapshots(s.store.Snapshots(), policy))
	livetest.Check(t, shelves.Snapshots().Rebuild(t.Context(), "a"))
	livetest.Exec(t, s.pool, "UPDATE daybook.stream_snapshots SET content_type = split_part(content_type, ';', 1)") // not verified

	failOver = sync.OnceFunc(func() {
		loseLastEvent(t, s.pool, "a")
		s.writeElsewhere("a", stock("tape"))
		s.writeElsewhere("a", stock("ink"))
	})
	if got, err := shelves.Load(t.Context(), "a"); !errors.Is(err, eventstore.ErrBusy) {
		t.Errorf("got %+v and %v, want ErrBusy", got, err)
	}
	if got, err := shelves.Load(t.Context(), "a"); err != nil || got.Version != 3 || got.State.Stock["glue"] != 0 {
		t.Errorf("got %+v and %v, want three events and no glue", got, err)
	}
}
