package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/ledger/journal"
)

func TestPaddedDescriptionMatchesTheKeyOfEarlierReleases(t *testing.T) {
	t.Parallel()
	const file = "txnidx,date,description,account,amount,commodity\n1,2025-01-01, Tea ,a,0,EUR\n"
	for e, err := range journal.Read(strings.NewReader(file), "padded.csv") {
		earlier := e
		earlier.Description = " Tea "
		aliases := newAccentKeys().aliases(journal.NewKeyer().Key(e), e)
		if err != nil || e.Description != "Tea" || !slices.Equal(aliases, []string{journal.NewKeyer().Key(earlier)}) {
			t.Errorf("%+v has the aliases %v: %v", e, aliases, err)
		}
	}
}
