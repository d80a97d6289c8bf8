package pgsql_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func TestFailedAfterConnectCallsBeforeCloseOnce(t *testing.T) {
	open, errSetup := 0, errors.New("setup failed")
	cfg := &pgxpool.Config{
		AfterConnect: func(context.Context, *pgx.Conn) error { open++; return nil },
		BeforeClose:  func(*pgx.Conn) { open-- },
	}
	for range 2 {
		pgsql.AfterConnect(cfg, func(context.Context, *pgx.Conn) error { return errSetup })
	}
	if err := cfg.AfterConnect(t.Context(), nil); !errors.Is(err, errSetup) || open != 0 {
		t.Errorf("got error %v and %d open connections, want %v and 0", err, open, errSetup)
	}
}
