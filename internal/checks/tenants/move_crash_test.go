package tenants

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestMain(m *testing.M) {
	livetest.RunChild(moveChild)
	os.Exit(m.Run())
}

// moveChild moves acme to s2. The notices of movePointsSQL are its crash points.
func moveChild(ctx context.Context, w livetest.Worker) error {
	reach, pools := livetest.SignalAt(w.At), shardsPools{}
	for name, url := range map[string]string{"s1": w.Pool.Config().ConnString(), "s2": w.Extra} {
		cfg, err := pgxpool.ParseConfig(url)
		if err != nil {
			return err
		}
		cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { reach(n.Message) }
		if pools[name], err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
			return err
		}
	}
	cfg := daybook.Config{
		Lease:        time.Hour, // the next child takes over, and no worker
		MaxMovePause: time.Hour, // a pause that stalls ends the move, instead of being repeated
	}
	return daybook.NewShards(pools, cfg, apptest.RegisterShop).Move(ctx, "acme", "s2")
}

// movePointsSQL announces each write of a move before it commits.
const movePointsSQL = `
CREATE FUNCTION point() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE INFO '%', coalesce(TG_ARGV[0], to_jsonb(NEW) ->> 'state');
  RETURN NULL;
END $$;
CREATE TRIGGER added AFTER INSERT ON daybook.tenants FOR EACH ROW EXECUTE FUNCTION point();
CREATE TRIGGER point AFTER UPDATE ON daybook.tenants FOR EACH ROW WHEN ((OLD.state, NEW.state) <> ('leaving', 'active')) EXECUTE FUNCTION point();
CREATE TRIGGER point AFTER INSERT ON daybook.events FOR EACH ROW WHEN (NEW.version = 6) EXECUTE FUNCTION point('second chunk');
CREATE TRIGGER point AFTER INSERT ON daybook.outcomes FOR EACH ROW EXECUTE FUNCTION point('rows');
CREATE TRIGGER point AFTER INSERT ON daybook.erasures FOR EACH ROW EXECUTE FUNCTION point('removal');
CREATE TRIGGER point AFTER UPDATE ON daybook.placements FOR EACH ROW WHEN (NEW.target IS NULL) EXECUTE FUNCTION point('end')`

// openOrders counts the orders that are not yet shipped on the shard that serves the tenant. An error counts as none.
func openOrders(ctx context.Context, pools shardsPools) (total int) {
	for _, pool := range pools {
		var n int
		_ = pool.QueryRow(ctx, `
SELECT count(*) FROM daybook.streams s, daybook.tenants t WHERE s.stream_id LIKE 'order-%' AND s.version < 3 AND t.state = 'active'`).Scan(&n)
		total += n
	}
	return total
}

func TestMoveSurvivesKillsAndRivals(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools, restricted := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}, shardsPools{}
	for name, pool := range pools {
		livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels;"+movePointsSQL)
		restricted[name] = livetest.RuntimeRole(t, pool, "daybook", "ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES")
	}
	s, acme := moveStart(t, pools, moveConfig(t), apptest.RegisterShop)
	for range 6 { // two chunks of an import, with payloads that only an append accepts
		_, err := s.Apps()["s1"].Store().Append(acme, eventstore.To(eventstore.NewStreamID("file", "acme/1"), eventstore.AnyVersion,
			eventstore.EventData{ID: uuid.New(), Type: "part", ContentType: "application/json", Data: make([]byte, 900<<10)}))
		livetest.Check(t, err)
	}
	place := func(id string) error {
		_, err := s.Send(acme, id, apptest.Place{Cents: 1}, bus.WithKey(id))
		return err
	}
	livetest.Check(t, place("first"))
	stop := moveWriters(t, func(id string) error {
		// A move waits for the orders' commands, so the writers must not outrun them. A repeat adds none, and meets the move too.
		for openOrders(acme, pools) > 4 {
			if err := place("first"); err != nil {
				return err
			}
			backoff.Sleep(acme, 150*time.Millisecond)
		}
		return place(id)
	})
	defer func() {
		if t.Failed() {
			t.Log(livetest.QueryColumn[string](t, pools["s1"], `SELECT to_json(p)::text FROM daybook.placements p`))
		}
	}()

	for _, c := range []struct{ point, want string }{
		{"arriving", "[active 6] []"}, {"second chunk", "[active 6] [arriving 5]"}, {"rows", "[active 6] [arriving 6]"},
		{"leaving", "[active 6] [arriving 6]"}, {"left", "[leaving 6] [arriving 6]"}, {"active", "[left 6] [arriving 6]"},
		{"removal", "[left 6] [active 6]"}, {"end", "[left 0] [active 6]"},
	} {
		child := livetest.Spawn(t, livetest.Child{DB: pools["s1"], At: c.point + ":1:kill", Options: "0 0 " + pgtest.URL(pools["s2"])})
		<-child.Done() // a move may take any time, and gives up by itself after a minute without progress
		child.WaitForLine("at " + c.point)
		const stateSQL = `SELECT state || ' ' || (SELECT count(*) FROM daybook.events WHERE type = 'part') FROM daybook.tenants`
		if got := fmt.Sprint(livetest.QueryColumn[string](t, pools["s1"], stateSQL), livetest.QueryColumn[string](t, pools["s2"], stateSQL)); got != c.want {
			t.Fatalf("killed at %q, the shards have %s, want %s", c.point, got, c.want)
		}
	}

	// It is too late to cancel, so this call ends the move and begins the way back. Others take over while it copies.
	mover := shardsNew(t, restricted, apptest.RegisterShop)
	var wg sync.WaitGroup
	var errs [3]error
	wg.Go(func() { errs[0] = mover.Move(acme, "acme", "s1") })
	livetest.Until(t, pools["s1"], "the tenant returns", `SELECT state <> 'left' FROM daybook.tenants`)
	wg.Go(func() { errs[1] = mover.Move(acme, "acme", "s1") })
	wg.Go(func() { errs[2] = mover.Move(acme, "acme", "s1") })
	if wg.Wait(); !slices.Contains(errs[:], nil) {
		t.Fatalf("all calls failed: %v", errs)
	}
	for _, err := range errs {
		if err != nil {
			wantIs(t, err, tenantsql.ErrTakenOver)
		}
	}
	written := append(stop(), "first")
	livetest.Check(t, place("first"))
	livetest.Check(t, s.WaitIdle(acme))
	got := livetest.QueryColumn[string](t, pools["s1"], `
SELECT split_part(stream_id, '/', 2) || CASE version WHEN 3 THEN '' ELSE ' at ' || version END FROM daybook.streams WHERE stream_id LIKE 'order-%' ORDER BY stream_id`)
	if slices.Sort(written); !slices.Equal(got, written) {
		t.Errorf("got the orders %q, want %q, each placed, paid and shipped once", got, written)
	}
}
