package integration_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

func TestNamesAreStable(t *testing.T) {
	const want = "ledger_postings--410a8d168337cd017385"
	if got := broker.Name("ledger.postings", false); got != want {
		t.Errorf("derived %q, want %q", got, want)
	}
	if got := broker.Name("ledger.postings", true); got != "ledger.postings" {
		t.Errorf("a usable name became %q", got)
	}
	if broker.Name(want, true) == want {
		t.Error("two topics share a name")
	}
}
