package watch

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/worker/feed"
)

func TestFollowYieldsOnlyChanges(t *testing.T) {
	stopped := errors.New("stopped")
	row := func(digest string, fallback int) Row { return Row{Digest: digest, Fallback: fallback} }
	all := []feed.Result[Row]{
		{Row: row("a", 0)}, {Row: row("a+", 2)}, {Row: row("b", 2)}, {Row: row("b", 0)},
		{Row: row("b", 0), Err: stopped, Cause: "s"}, {Row: row("b", 0), Err: stopped, Cause: "s"}, {Row: row("c", 0), Err: stopped, Cause: "s"}, {Row: row("c", 0)},
		{Err: errors.New("failed"), Cause: "f"}, {Row: row("c", 0)}, {Row: row("z", 0)},
	}
	results := make(chan feed.Result[Row], len(all))
	for _, r := range all {
		results <- r
	}
	var got string
	decode := func(r Row) (string, error) { return strings.TrimSuffix(r.Digest, "+"), nil } // "+" is a field of version 2
	err := Follow(t.Context(), "", row("a", 0), results, decode, func(state string, err error) bool {
		if err != nil {
			state = err.Error()
		}
		got += " " + state
		return state != "z"
	})
	if want := " a b stopped c stopped c failed c z"; got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
