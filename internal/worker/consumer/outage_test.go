package consumer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type txFunc func(context.Context, pgx.Tx) error

func raise(ctx context.Context, db pgsql.DB, code string) error {
	_, err := db.Exec(ctx, "DO $$ BEGIN RAISE EXCEPTION 'test' USING ERRCODE = '"+code+"'; END $$")
	return err
}

func TestHandlerErrorBlocksOnlyItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	returns := func(err error) txFunc { return func(context.Context, pgx.Tx) error { return err } }
	missing := w.pool.Config().ConnConfig
	missing.Database = "missing"
	_, connectErr := pgconn.ConnectConfig(t.Context(), &missing.Config)
	cases := map[string]txFunc{
		"url":             returns(&url.Error{Op: "parse", URL: "100%", Err: url.EscapeError("%")}),
		"eof":             returns(io.EOF),
		"unexpected eof":  returns(fmt.Errorf("decode: %w", io.ErrUnexpectedEOF)),
		"net":             returns(&net.OpError{Op: "dial", Err: errors.New("refused")}),
		"canceled":        returns(context.Canceled),
		"deadline":        returns(context.DeadlineExceeded),
		"unconfirmed":     returns(eventstore.ErrUnconfirmed),
		"other connect":   returns(connectErr),
		"other shutdown":  returns(raise(t.Context(), w.pool, "57P01")),
		"other deadlock":  returns(raise(t.Context(), w.pool, "40P01")),
		"other read-only": returns(raise(t.Context(), w.pool, "25006")),
		"panic":           returns(Panicked("handler", io.EOF)),
		"unclosed rows": func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Query(ctx, "SELECT 1")
			return err
		},
		"own statement timeout": func(ctx context.Context, tx pgx.Tx) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			_, _ = tx.Exec(ctx, "SELECT pg_sleep(60)")
			return errors.New("lookup failed")
		},
	}
	w.handle = func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		if f := cases[string(e.Data)]; f != nil {
			return f(ctx, tx)
		}
		return nil
	}
	var want []string
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		// A new worker meets the first failure in a batch and the second in a savepoint.
		w.append(name, name)
		w.append(name+" again", name)
		last := w.append("healthy", "after "+name)
		want = append(want, "after "+name)
		stop := w.run(w.worker(Config{Classify: permanent}))
		w.waitForCheckpoint(last)
		stop()
		if got := w.deadLetter(name); got.State != "parked" || got.Kind != "permanent" || w.keyState(name+" again") != "parked" {
			t.Errorf("%s: got dead letter %+v, want both keys parked with a permanent failure", name, got)
		}
	}
	if got := w.appliedValues(); !slices.Equal(got, want) {
		t.Errorf("got applied values %q, want %q", got, want)
	}
}

func TestOwnConnectionFailureIsAnOutage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	hidden := errors.New("could not save")
	cases := map[string]txFunc{
		"deadlock": func(ctx context.Context, tx pgx.Tx) error { return raise(ctx, tx, "40P01") },
		"in savepoint": func(ctx context.Context, tx pgx.Tx) error {
			return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return raise(ctx, tx, "55P03") })
		},
		"not wrapped": func(ctx context.Context, tx pgx.Tx) error {
			_ = raise(ctx, tx, "53100")
			_, _ = tx.Exec(ctx, "SELECT 1")
			return hidden
		},
		"lost while idle": func(ctx context.Context, tx pgx.Tx) error {
			_, err := w.pool.Exec(ctx, "SELECT pg_terminate_backend($1, 20000)", tx.Conn().PgConn().PID())
			return errors.Join(hidden, err)
		},
	}
	pending := newValueSet(slices.Collect(maps.Keys(cases))...)
	w.handle = func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		if name := e.Stream.ID; pending.contains(name) {
			pending.remove(name)
			return cases[name](ctx, tx)
		}
		return nil
	}
	w.run(w.worker(Config{Classify: permanent}))
	for name := range cases {
		w.waitForCheckpoint(w.append(name, name))
		if n := queryValue[int](w, "SELECT count(*) FROM seen WHERE value = $1", name); n != 1 {
			t.Errorf("%s: event applied %d times, want once; the key's state is %q", name, n, w.keyState(name))
		}
	}
}
