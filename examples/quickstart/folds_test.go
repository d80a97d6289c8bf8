package main

import (
	"testing"

	"github.com/daybook-go/daybook/projection/projectiontest"
)

// region fold

func TestBalanceRows(t *testing.T) {
	t.Parallel()
	rows := projectiontest.Fold(t, Balances,
		projectiontest.In("account-ada", Deposited{Cents: 100}, Withdrawn{Cents: 30}),
		projectiontest.In("account-bob", Deposited{Cents: 5}))
	if rows["ada"].Cents != 70 || rows["bob"].Cents != 5 {
		t.Errorf("rows: %+v", rows)
	}
}

// endregion
