package pgstore_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// laggingStore returns a running store whose log ends at 110 and whose next position is the gap at 11.
func laggingStore(t *testing.T) (*pgstore.Store, *pgxpool.Pool) {
	t.Helper()
	store, pool := freshStore(t, pgstore.Config{})
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(10)...))
	mustExec(t, pool, `SELECT nextval('daybook.log_position')`)
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(99)...))
	mustExec(t, pool, `SELECT setval('daybook.log_position', 10)`)
	return store, pool
}

func lastDrawnPosition(t *testing.T, pool *pgxpool.Pool) int64 {
	t.Helper()
	return queryValue[int64](t, pool, `SELECT last_value FROM daybook.log_position`)
}

func TestAppendAdvancesALaggingSequence(t *testing.T) {
	t.Parallel()
	store, pool := laggingStore(t)
	ctx := t.Context()
	paths := map[string]func(eventstore.Write) error{
		"one stream": func(w eventstore.Write) error { _, err := store.Append(ctx, w); return err },
		"several streams": func(w eventstore.Write) error {
			_, err := store.Append(ctx, w, eventstore.Check(newStream("s"), eventstore.NoStream))
			return err
		},
		"idempotency key": func(w eventstore.Write) error {
			_, err := store.AppendOnce(ctx, eventstore.Claim{Scope: "s", Key: w.Stream.ID}, eventstore.Outcome{Kind: eventstore.OutcomeDone}, w)
			return err
		},
		"locked streams": func(w eventstore.Write) error {
			f := func(ctx context.Context, s eventstore.LockedStreams) error { _, err := s.Append(ctx, w); return err }
			if err := store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{w.Stream}, f); !errors.Is(err, eventstore.ErrBusy) {
				return err
			}
			return store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{w.Stream}, f)
		},
	}
	end := eventstore.PositionAt(110)
	for _, rewind := range []string{
		`SELECT setval('daybook.log_position', 10)`,
		`SELECT setval('daybook.log_position', 7)`,
		`ALTER SEQUENCE daybook.log_position RESTART WITH 11`,
	} {
		for name, send := range paths {
			mustExec(t, pool, rewind)
			if err := send(eventstore.To(newStream("s"), eventstore.NoStream, newEvent(name))); err != nil {
				t.Fatalf("%s after %s: %v", name, rewind, err)
			}
			if got := dataOf(logEvents(t, store, end)); !slices.Equal(got, []string{name}) {
				t.Fatalf("%s after %s: a reader at %s got %q, want the new event", name, rewind, end, got)
			}
			end = safeHead(t, store)
		}
	}
}

func TestConcurrentAppendsAdvanceALaggingSequence(t *testing.T) {
	t.Parallel()
	store, _ := laggingStore(t)
	var g errgroup.Group
	for range 16 {
		g.Go(func() error {
			_, err := store.Append(t.Context(), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	if n := len(logEvents(t, store, eventstore.PositionAt(110))); n != 16 {
		t.Errorf("a reader gets %d of 16 events", n)
	}
}

func TestCallersTransactionIsRefusedWhileTheSequenceLags(t *testing.T) {
	t.Parallel()
	store, pool := laggingStore(t)
	if _, err := pool.Exec(t.Context(), insertMessageSQL, "t", "k", []byte("x")); err == nil || !strings.Contains(err.Error(), "position sequence") {
		t.Errorf("insert into the outbox: got %v, want an error about the position sequence", err)
	}
	began := time.Now()
	_, err := livetest.InTx(store, beginTx(t, pool)).Append(t.Context(), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
	if !errors.Is(err, postgres.ErrNoRange) {
		t.Errorf("append: %v, want ErrNoRange", err)
	}
	await(t, "the repair", func() bool { return lastDrawnPosition(t, pool) >= 110 })
	drawn := lastDrawnPosition(t, pool)
	const probeEvery = 2 * time.Second // after a fault; each probe draws a position
	if probes := int64(time.Since(began) / probeEvery); drawn > 110+probes {
		t.Errorf("the sequence is at %d after at most %d probes, want it repaired to 110", drawn, probes)
	}
}

func TestLaggingSequenceIsFoundWithoutAnAppend(t *testing.T) {
	t.Parallel()
	store, pool := laggingStore(t)
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) != 1 || !strings.Contains(defects[0].String(), "log_position") {
		t.Errorf("Check = %v, %v, want one defect that names log_position", defects, err)
	}
	for name, look := range map[string]func(){
		"New":    func() { openStore(t, pool, pgstore.Config{}) },
		"Health": func() { store.Health(t.Context()) },
	} {
		if look(); lastDrawnPosition(t, pool) != 110 {
			t.Errorf("%s left the sequence at %d, want 110", name, lastDrawnPosition(t, pool))
		}
		mustExec(t, pool, `SELECT setval('daybook.log_position', 10)`)
	}
	if head := safeHead(t, store); head.Ordinal() != 10 {
		t.Errorf("got safe head %s, want 10 like the sequence", head)
	}
	await(t, "the reader's repair", func() bool { return lastDrawnPosition(t, pool) == 110 })
}

func TestSetEpochAdvancesEverySequence(t *testing.T) {
	t.Parallel()
	store, pool := laggingStore(t)
	mustExec(t, pool, `INSERT INTO daybook.letter_actions (action, actor, what, consumer, version) OVERRIDING SYSTEM VALUE VALUES (7, 'a', 'undo', 'c', 1)`)
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) != 2 {
		t.Errorf("before SetEpoch: got defects %v, %v, want 2", defects, err)
	}
	if _, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochKeep); err != nil {
		t.Fatal(err)
	}
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) != 0 {
		t.Errorf("after SetEpoch: got defects %v, %v, want none", defects, err)
	}
	unknown := queryValue[[]string](t, pool, `
SELECT ARRAY(SELECT table_name::text FROM information_schema.columns WHERE table_schema = 'daybook' AND is_identity = 'YES'
                AND strpos(pg_get_functiondef('daybook.lagging_identities'::regproc), format('.%s'', %L', table_name, column_name)) = 0)`)
	if len(unknown) > 0 {
		t.Errorf("lagging_identities omits %v", unknown)
	}
}

func TestSetEpochAndMigrateOnSchema8(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	if err := pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, 8); err != nil {
		t.Fatal(err)
	}
	var old *postgres.SchemaError
	if _, err := pgstore.New(t.Context(), pool, pgstore.Config{}); !errors.As(err, &old) {
		t.Errorf("New: %v, want a SchemaError", err)
	}
	_, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochKeep)
	if err := errors.Join(err, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{})); err != nil {
		t.Error(err)
	}
}

func TestMissingSequenceGrantIsNamed(t *testing.T) {
	t.Parallel()
	writer, pool := freshStore(t, pgstore.Config{})
	mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(6)...))
	ctx, monitor := t.Context(), livetest.RuntimeRole(t, pool, "")
	store, role := openStore(t, monitor, pgstore.Config{}), pgsql.Quote(monitor.Config().ConnConfig.User)
	mustExec(t, pool, "REVOKE ALL ON SEQUENCE daybook.log_position FROM "+role)

	grant := `GRANT SELECT ON SEQUENCE "daybook".log_position TO ` + role
	_, openErr := pgstore.New(ctx, monitor, pgstore.Config{})
	_, statusErr := store.Status(ctx)
	_, checkErr := store.Check(ctx, 10)
	for call, err := range map[string]error{"New": openErr, "Status": statusErr, "Check": checkErr} {
		if !pgsql.Is(err, pgsql.InsufficientPrivilege) || !strings.Contains(err.Error(), grant) {
			t.Errorf("%s: got %v, want the grant", call, err)
		}
	}
	mustExec(t, pool, grant)
	if status, err := store.Status(ctx); err != nil || status.SafeHead.Ordinal() != 6 {
		t.Errorf("after the grant: got safe head %s, %v, want 6", status.SafeHead, err)
	}
}
