package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// region golden

func TestShapes(t *testing.T) {
	daybooktest.CheckShapes(t, "testdata/shapes.json", daybook.Config{}, func(app *daybook.App) {
		register(app, "daybook", declared)
	})
}

// endregion

func TestTotalSurvivesRenameAndErasure(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	pool := pgtest.New(t)
	if err := run(t.Context(), pool, &out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"version 1\ntotal 4700, paid by ada@example.com, bob@example.com\n",
		`eventstore.RenameField(1, "Amount", "Sum")`,
		"rebuild the view\ntotal 4700, paid by ada@example.com, bob@example.com\n",
		"customer c1\ntotal 4700, paid by [erased]36ebza4nevf8b, bob@example.com\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
	var left []string
	const leftSQL = "SELECT array_agg(nspname::text) FROM pg_namespace WHERE nspname LIKE 'evolution%'"
	if err := pool.QueryRow(t.Context(), leftSQL).Scan(&left); err != nil {
		t.Fatal(err)
	}
	if len(left) > 0 {
		t.Errorf("schemas %q were not removed", left)
	}
}
