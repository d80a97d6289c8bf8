package names

import "testing"

func TestNamesAreStable(t *testing.T) {
	const want = "ledger_postings--410a8d168337cd017385"
	if got := For("ledger.postings", false); got != want {
		t.Errorf("derived %q, want %q", got, want)
	}
	if got := For("ledger.postings", true); got != "ledger.postings" {
		t.Errorf("a usable name became %q", got)
	}
	if For(want, true) == want {
		t.Error("two topics share a name")
	}
}
