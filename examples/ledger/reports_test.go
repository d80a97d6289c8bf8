package main_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func TestCompare(t *testing.T) {
	t.Parallel()
	want := []reports.Line{
		{Account: "Assets"},
		{Account: "Assets:US", Commodity: "EUR"},
		{Account: "Assets:US", Commodity: "USD"},
		{Account: "Assets:US:Bank"},
		{Account: "Assets:US Bank"}, // not a subaccount of Assets:US
		{Account: "assets:cash"},
		{Account: "Liabilities:Card"},
		{Account: "Equity"},
		{Account: "Income:Salary"},
		{Account: "Revenues"},
		{Account: "Expenses:Food"},
		{Account: "Aside"},
	}
	got := slices.Clone(want)
	slices.Reverse(got)
	slices.SortFunc(got, reports.Compare)
	if !slices.Equal(got, want) {
		t.Errorf("got order\n%v\nwant\n%v", got, want)
	}
}

func TestFindEntry(t *testing.T) {
	t.Parallel()
	pool := exampletest.Database(t)
	app := daybook.New(pool, daybook.Config{})
	app.Project(reports.All()...)
	exampletest.Check(t, app.Migrate(t.Context()))
	for _, key := range []string{"abcd" + strings.Repeat("0", 60), "abce" + strings.Repeat("f", 60), strings.Repeat("f", 64)} {
		if _, err := pool.Exec(t.Context(), `INSERT INTO readmodels.entries VALUES ($1, '2025-01-01', '', 2, '', '')`, key); err != nil {
			t.Fatal(err)
		}
	}
	for prefix, want := range map[string]error{
		"abcd": nil, "abce": nil, "ffff": nil, strings.Repeat("f", 64): nil,
		"abc": reports.ErrManyEntries, "abcf": reports.ErrNoEntry, "0000": reports.ErrNoEntry,
	} {
		key, err := reports.FindEntry(t.Context(), pool, prefix)
		if !errors.Is(err, want) || err == nil && !strings.HasPrefix(key, prefix) {
			t.Errorf("%s: %s, %v; want %v", prefix, key, err, want)
		}
	}
}
