package dispatch

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestHandlerErrorIsNotAnOutage(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	errs := map[string]error{
		"eof": io.EOF, "net": &net.DNSError{Err: "no such host"}, "canceled": context.Canceled, "other": &pgconn.PgError{Code: "57P01"},
	}
	f.onAnything(func(_ context.Context, c anything) (bus.Reply, error) { return bus.Reply{}, errs[c.Text] })
	f.run(Config{Attempts: 1})
	for name := range errs {
		f.awaitState(f.send(anything{name}), bus.OperationFailed)
	}
}

// The handler does not wrap the database's error, and the database still answers reads.
func TestReadOnlyDatabaseUsesNoAttempt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.exec(`CREATE FUNCTION read_only() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE read_only_sql_transaction; END $$`)
	f.exec("CREATE TRIGGER read_only BEFORE UPDATE ON daybook.operations EXECUTE FUNCTION read_only()")
	var writable atomic.Bool
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		if !writable.Load() {
			return bus.Reply{}, errors.New("could not save")
		}
		return bus.Reply{}, nil
	})
	id, d := f.send(anything{}), f.dispatcher(nil, Config{Attempts: 1})
	f.start(d)
	livetest.Eventually(t, "the command waits", func() bool { return d.Health(t.Context()).Reason == "could not save" })
	writable.Store(true)
	f.exec("DROP TRIGGER read_only ON daybook.operations")
	f.awaitState(id, bus.OperationDone)
}

func TestBufferedResultsAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	const perPage = pagesize.Bytes / wire.MaxResult
	var ids []uuid.UUID
	for range perPage + 2 {
		ids = append(ids, f.send(anything{}))
	}
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		return bus.Reply{Result: make([]byte, wire.MaxResult)}, nil
	})
	f.run(Config{})
	for _, id := range ids {
		if n := len(f.awaitState(id, bus.OperationDone).Result); n != wire.MaxResult {
			t.Errorf("a result has %d bytes, want 1 MiB", n)
		}
	}
	if n := queryValue[int](f, "SELECT count(*) FROM daybook.operations GROUP BY finished_at ORDER BY 1 DESC LIMIT 1"); n > perPage {
		t.Errorf("%d results were stored at once, want at most %d", n, perPage)
	}
}
