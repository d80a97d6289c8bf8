package main_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func newBus(t *testing.T) (*bus.Bus, *book.Book, daybook.Store) {
	t.Helper()
	return newBusWith(t, daybook.Config{})
}

func newBusWith(t *testing.T, cfg daybook.Config) (*bus.Bus, *book.Book, daybook.Store) {
	t.Helper()
	app := daybook.New(exampletest.Database(t), cfg)
	t.Cleanup(app.Close)
	ledger := commands.Aggregates(app)
	commands.Register(app, ledger)
	exampletest.Check(t, app.Migrate(t.Context()))
	return app.Bus(), ledger, app.Store()
}

func lunch(amount string) commands.PostEntry {
	return commands.PostEntry{Date: "2025-01-31", Description: "Lunch", Postings: []commands.Posting{
		{Account: "expenses:food", Amount: amount, Commodity: "EUR"}, {Account: "assets:cash", Amount: "-" + amount, Commodity: "EUR"},
	}}
}

func TestCommandsTakeEffectOnce(t *testing.T) {
	t.Parallel()
	b, _, store := newBus(t)
	first, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k1"))
	if err != nil || first.Repeated || first.Token.IsZero() {
		t.Fatalf("first send: got %+v, %v; want a token", first, err)
	}
	again, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k1"))
	if err != nil || !again.Repeated || again.Result != first.Result || again.Token.String() != first.Token.String() {
		t.Errorf("second send: got %+v, %v; want %+v", again, err, first)
	}
	if _, err := b.Send(t.Context(), lunch("5.00"), bus.WithKey("k1")); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("different entry with the same key: got %v, want ErrReusedKey", err)
	}
	other, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k1"), bus.InScope("ann"))
	if err != nil || other.Repeated || other.Result == first.Result {
		t.Errorf("another scope: got %+v, %v; want a new entry", other, err)
	}
	key := first.Result.(commands.Receipt).Key
	for range 2 {
		reversed, err := b.Send(t.Context(), commands.ReverseEntry{Key: key, Date: "2025-02-01"}, bus.WithKey("k2"))
		if err != nil || reversed.Result.(commands.Receipt).Key != entry.ReversalKey(key) {
			t.Errorf("reversal: got %+v, %v; want the reversal's key", reversed, err)
		}
	}
	if n := countEvents(t, store); n != 5+3+4 {
		t.Errorf("got %d events, want 12", n)
	}
}

// A refusal is stored with its rule's code, and its text can be parsed.
func TestRefusalsAreRepeated(t *testing.T) {
	t.Parallel()
	b, ledger, _ := newBus(t)
	if _, err := b.Send(t.Context(), commands.OpenAccount{Name: "assets:cash", NeverBelowZero: true}); err != nil {
		t.Fatal(err)
	}
	var texts []string
	for try := range 2 {
		reply, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k1"))
		var refused *aggregate.RefusedError
		if !errors.Is(err, account.ErrBelowZero) || errors.As(err, &refused) != (try == 1) || try == 0 && !reply.Refused {
			t.Fatalf("attempt %d: got %+v, %v; want ErrBelowZero, replayed on the second attempt", try, reply, err)
		}
		if refused != nil && refused.Code != "never-below-zero" {
			t.Errorf("got code %q, want never-below-zero", refused.Code)
		}
		texts = append(texts, err.Error())
		// With these terms the entry would be accepted.
		if _, err := ledger.ChangeTerms(t.Context(), "assets:cash", account.ChangeTerms{}); err != nil {
			t.Fatal(err)
		}
	}
	if texts[0] != texts[1] {
		t.Errorf("first refusal %q differs from replayed refusal %q", texts[0], texts[1])
	}
	got, ok := book.ParseRejection(texts[1])
	want := book.Rejection{
		Line: 2, Account: "assets:cash", Rule: "never-below-zero",
		Detail: "the account never goes below zero: a posting of -4.00 to a balance of 0 EUR would leave -4.00",
		Remedy: "correct the amount, or post a deposit first",
	}
	if !ok || got != want {
		t.Errorf("ParseRejection(%q) = %+v, %v; want %+v", texts[1], got, ok, want)
	}
	if _, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k2")); err != nil {
		t.Errorf("with a new idempotency key: %v", err)
	}
}

func TestEntryKeyDeduplicates(t *testing.T) {
	t.Parallel()
	b, _, store := newBus(t)
	named := lunch("4.00")
	named.Key = "receipt 7"
	first, err := b.Send(t.Context(), named)
	if err != nil || first.Result != (commands.Receipt{Key: commands.EntryKey("receipt 7")}) {
		t.Fatalf("first send: got %+v, %v; want the hashed key", first, err)
	}
	stored := countEvents(t, store)
	named.Key = commands.EntryKey("receipt 7")
	for range 2 {
		again, err := b.Send(t.Context(), named, bus.WithKey("k1"))
		if err != nil || again.Result != (commands.Receipt{Key: named.Key, Already: true}) || again.Token.IsZero() {
			t.Errorf("same entry in another command: got %+v, %v; want a duplicate with a token", again, err)
		}
	}
	other := lunch("5.00")
	other.Key = named.Key
	if _, err := b.Send(t.Context(), other); !errors.Is(err, entry.ErrKeyUsed) {
		t.Errorf("different entry: got %v, want ErrKeyUsed", err)
	}
	if n := countEvents(t, store); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
}

// Commands on a single account honor an expected version.
func TestAccountCommandsCheckVersion(t *testing.T) {
	t.Parallel()
	b, _, _ := newBus(t)
	box := commands.OpenAccount{Name: "assets:box"}
	opened, err := b.Send(t.Context(), box, bus.IfVersion(eventstore.NoStream))
	if err != nil || opened.Version != 1 || opened.Result != (commands.Terms{Name: "assets:box"}) {
		t.Fatalf("open: got %+v, %v; want version 1", opened, err)
	}
	if _, err := b.Send(t.Context(), box, bus.IfVersion(eventstore.NoStream)); !errors.Is(err, aggregate.ErrVersion) {
		t.Errorf("second open: got %v, want ErrVersion", err)
	}
	never := commands.ChangeTerms{Name: "assets:box", NeverBelowZero: true}
	if _, err := b.Send(t.Context(), never, bus.IfVersion(eventstore.Exactly(7))); !errors.Is(err, aggregate.ErrVersion) {
		t.Errorf("wrong version: got %v, want ErrVersion", err)
	}
	changed, err := b.Send(t.Context(), never, bus.IfVersion(eventstore.Exactly(1)))
	if err != nil || changed.Version != 2 || changed.Result != (commands.Terms{Name: "assets:box", NeverBelowZero: true}) {
		t.Errorf("change: got %+v, %v; want version 2 with the new terms", changed, err)
	}
}

// An invalid command fails before its handler runs, and does not use up its idempotency key.
func TestInvalidCommands(t *testing.T) {
	t.Parallel()
	b, _, store := newBus(t)
	for name, c := range map[string]any{
		"unbalanced":   commands.PostEntry{Date: "2025-01-31", Postings: []commands.Posting{{Account: "a", Amount: "1"}}},
		"no date":      commands.PostEntry{},
		"long key":     commands.PostEntry{Key: strings.Repeat("k", 201)},
		"invalid date": commands.ReverseEntry{Key: "k", Date: "2025-02-30"},
		"no name":      commands.OpenAccount{},
		"blank name":   commands.ChangeTerms{Name: " "},
	} {
		_, err := b.Send(t.Context(), c, bus.WithKey("k1"))
		var rule *journal.RuleError
		if !errors.Is(err, bus.ErrInvalidCommand) || !errors.As(err, &rule) || rule.Remedy == "" {
			t.Errorf("%s: got %v, want ErrInvalidCommand with a remedy", name, err)
		}
	}
	if _, err := b.Send(t.Context(), lunch("1"), bus.WithKey("k1")); err != nil || countEvents(t, store) != 5 {
		t.Errorf("valid command with the same key: got error %v and %d events, want nil and 5", err, countEvents(t, store))
	}
}

// A serialized command has the same request hash as its value, so sending one after the other is a repeat.
func TestPreparedCommandMatchesSent(t *testing.T) {
	t.Parallel()
	b, _, store := newBus(t)
	prepared, err := b.Prepare(t.Context(), lunch("4.00"), bus.WithKey("k1"), bus.WithID(uuid.New()))
	if err != nil {
		t.Fatal(err)
	}
	first, err := b.Dispatch(t.Context(), prepared)
	if err != nil {
		t.Fatal(err)
	}
	again, err := b.Send(t.Context(), lunch("4.00"), bus.WithKey("k1"))
	if err != nil || !again.Repeated || again.Result != first.Result || countEvents(t, store) != 5 {
		t.Errorf("Send after Dispatch: got %+v, %v; want a repeat", again, err)
	}
	change, err := b.Prepare(t.Context(), commands.ChangeTerms{Name: "assets:cash"})
	if err != nil || change.Target != account.Type.Stream("assets:cash").String() {
		t.Errorf("got %+v, %v; want the account's stream as the target", change, err)
	}
}

func TestParseRejection(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "book: rejected", "book: rejected: line 3: journal: check entry: x", "rule a: b", `book: rejected: account "x: rule a: b`, "book: rejected: line x"} {
		if r, ok := book.ParseRejection(text); ok {
			t.Errorf("ParseRejection(%q) = %+v, want failure", text, r)
		}
	}
	misleading := &book.RejectedError{Account: `a": rule b: c`, Err: account.ErrNotOpen}
	if r, ok := book.ParseRejection(misleading.Error()); !ok || r.Account != misleading.Account || r.Rule != "account-open" || r.Line != 0 {
		t.Errorf("ParseRejection(%q) = %+v, %v; want the account and rule account-open", misleading.Error(), r, ok)
	}
}
