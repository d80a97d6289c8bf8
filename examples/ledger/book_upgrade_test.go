package main_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// Earlier versions stored brackets as part of the name, ignored posting dates and accepted space around a commodity.
func TestEarlierImportsStayDuplicatesAndReversible(t *testing.T) {
	t.Parallel()
	b, _ := newBook(t)
	old := transfer("5", "[cash]", "[savings]")
	old.Postings[1].Commodity, old.AsIs = "EUR ", true
	key := journal.NewKeyer().Key(old)
	if _, err := b.Post(t.Context(), key, old, book.OpeningAccounts()); err != nil {
		t.Fatal(err)
	}
	const file = "txnidx,date,description,account,amount,commodity,posting-comment\n" +
		"1,2025-05-31,Move,[savings],5,EUR,date:6/2\n1,2025-05-31,Move,[cash],-5,EUR ,\n"
	var again book.Posted
	for e, err := range journal.Read(strings.NewReader(file), "old.csv") {
		if err == nil {
			again, err = b.Post(t.Context(), journal.NewKeyer().Key(e), e, book.OpeningAccounts())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if !again.Already {
		t.Error("the entry was not recognized as a duplicate")
	}
	if _, err := b.Reverse(t.Context(), key, may); err != nil {
		t.Fatal(err)
	}
	wantBalance(t, b, "[savings]", "0")
	wantBalance(t, b, "savings", "0")
}
