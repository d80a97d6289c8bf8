package overview_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestEntryKindSeparatesRefusalsFromFailures(t *testing.T) {
	for _, c := range [][3]string{
		{"refused", "failed (attempts_exhausted): carrier: 503", "failed|carrier: 503"},
		{"stuck", "compensation_failed: undoing failed 1 times, at last: 503", "stuck|undoing failed once: 503"},
		{"refused", "failed 3 times, at last: failed (attempts_exhausted): 503", "failed|3 times, at last: failed (attempts_exhausted): 503"},
		{"refused", "failed", "failed|"},
		{"refused", "expired: too late", "expired|too late"},
		{"refused", "refused: failed the check", "refused|failed the check"},
		{"refused", "failed.payment", "refused|failed.payment"},
		{"stuck", "failed: 503", "stuck|failed: 503"},
	} {
		e := admin.Entry{Kind: c[0], Text: c[1]}
		if got := overview.EntryKind(e) + "|" + overview.EntryText(e); got != c[2] {
			t.Errorf("%q: got %q, want %q", c[:2], got, c[2])
		}
	}
}
