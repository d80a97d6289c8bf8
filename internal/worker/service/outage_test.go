package service_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestConfirmOutage(t *testing.T) {
	t.Parallel()
	ctx, user := t.Context(), pgtest.Empty(t)
	refusedBy := func(database string) error {
		cfg := user.Config().ConnConfig
		cfg.Database = database
		cfg.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }
		_, err := pgx.ConnectConfig(ctx, cfg)
		return err
	}
	readOnly := user.Config()
	readOnly.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
	working, failing := open(t, user, service.MinConns), open(t, livetest.Connect(t, readOnly), service.MinConns)
	for _, c := range []struct {
		err                  error
		ifWorking, ifFailing bool
	}{
		{eventstore.ErrUnavailable, true, true},
		{refusedBy(user.Config().ConnConfig.Database), true, true},
		{refusedBy("another"), false, true},
		{&pgconn.PgError{Code: "53100"}, false, true},
		{&pgconn.PgError{Code: "42601"}, false, false},
	} {
		if a, b := working.ConfirmOutage(ctx, c.err), failing.ConfirmOutage(ctx, c.err); a != c.ifWorking || b != c.ifFailing {
			t.Errorf("%v: %v with a working database and %v with a failing one, want %v and %v", c.err, a, b, c.ifWorking, c.ifFailing)
		}
	}

	err := pgx.BeginFunc(ctx, user, func(tx pgx.Tx) error {
		livetest.Exec(t, tx, "SET LOCAL temp_file_limit = '1MB'")
		_, err := tx.Exec(ctx, service.ProbeSQL, 100_000)
		return err
	})
	if !pgsql.Is(err, "53400") {
		t.Errorf("the probe for a full disk writes no temporary file of 1 MB: %v", err)
	}
}
