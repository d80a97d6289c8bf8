package handlertx_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestSchemasAreCreatedConcurrently(t *testing.T) {
	t.Parallel()
	owner, ctx := pgtest.New(t), t.Context()
	worker := livetest.RuntimeRole(t, owner, "daybook")
	livetest.Exec(t, owner, "CREATE SCHEMA readmodels") // the worker has no grant on it yet
	create := func(tx pgx.Tx, schema string) error {
		return handlertx.CreateSchema(ctx, tx, "daybook", schema, nil, func(context.Context, pgx.Tx) error { return nil })
	}
	alone := func(schema string) error {
		return pgx.BeginFunc(ctx, owner, func(tx pgx.Tx) error { return create(tx, schema) })
	}
	second := make(chan error, 1)
	livetest.Check(t, pgx.BeginFunc(ctx, owner, func(tx pgx.Tx) error {
		err := create(tx, "a")
		go func() { second <- alone("b") }()
		livetest.Until(t, owner, "the second grant waits",
			"SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")
		return err
	}))
	livetest.Check(t, <-second)
	if !livetest.QueryValue[bool](t, worker, "SELECT has_schema_privilege('readmodels', 'USAGE') AND has_schema_privilege('b', 'USAGE')") {
		t.Error("the worker lacks a grant")
	}

	// Once the grant is held, nothing waits.
	livetest.Check(t, pgx.BeginFunc(ctx, owner, func(tx pgx.Tx) error { return errors.Join(create(tx, "c"), alone("d")) }))
}
