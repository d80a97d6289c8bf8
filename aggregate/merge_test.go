package aggregate_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// handleWithInterference executes a command and calls between during its first decision, to cause a conflict.
func handleWithInterference(t *testing.T, store *stub, id string, decide func(Account) ([]Event, error), between func(other *aggregate.Repository[Account, Event]), opts ...aggregate.HandleOption) (accountResult, error) {
	t.Helper()
	runs := 0
	result, err := newAccounts(store).Handle(t.Context(), id, func(a Account) ([]Event, error) {
		if runs++; runs == 1 {
			between(otherProcess(store))
		}
		return decide(a)
	}, opts...)
	if runs != result.Attempts && !result.Repeated {
		t.Errorf("got %d runs but %d reported attempts", runs, result.Attempts)
	}
	return result, err
}

func runCommands(t *testing.T, id string, commands ...func(Account) ([]Event, error)) func(*aggregate.Repository[Account, Event]) {
	return func(other *aggregate.Repository[Account, Event]) {
		t.Helper()
		for _, c := range commands {
			must[accountResult](t)(other.Handle(t.Context(), id, c))
		}
	}
}

func combine(commands ...func(Account) ([]Event, error)) func(Account) ([]Event, error) {
	return func(a Account) (all []Event, _ error) {
		for _, c := range commands {
			events, err := c(a)
			if err != nil {
				return nil, err
			}
			all = append(all, events...)
		}
		return all, nil
	}
}

func TestUnaffectedDecisionIsMerged(t *testing.T) {
	t.Parallel()
	deposit, withdraw, open := Deposit{10}.Decide, Withdraw{10}.Decide, Open{"bob"}.Decide
	type command = func(Account) ([]Event, error)
	for _, test := range []struct {
		name             string
		decided          command
		others           []command
		attempts, merged int
		balance          int64
	}{
		{"a deposit after a withdrawal", deposit, []command{withdraw}, 1, 1, 100},
		{"a deposit after several events", deposit, []command{withdraw, deposit, deposit}, 1, 1, 120},
		{"a withdrawal after a deposit", withdraw, []command{deposit}, 1, 1, 100},
		{"a withdrawal after a withdrawal", withdraw, []command{withdraw}, 2, 0, 80},
		{"a withdrawal after both", withdraw, []command{deposit, withdraw}, 2, 0, 90},
		{"a deposit after an undeclared event", deposit, []command{open}, 2, 0, 110},
		{"a decision without a rule", open, []command{deposit}, 2, 0, 110},
		{"two kinds of events", combine(deposit, withdraw), []command{deposit}, 1, 1, 110},
		{"two kinds of events, one of which is affected", combine(deposit, withdraw), []command{withdraw}, 2, 0, 90},
	} {
		for _, keyed := range []bool{false, true} {
			store := newStub()
			accounts := newAccounts(store)
			must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{100}.Decide))
			var opts []aggregate.HandleOption
			if keyed {
				opts = append(opts, key("k"))
			}
			result, err := handleWithInterference(t, store, "a", test.decided, runCommands(t, "a", test.others...), opts...)
			if err != nil || result.Attempts != test.attempts || result.Merged != test.merged || result.State.Balance != test.balance {
				t.Errorf("%s: got %+v, %v, want %d attempts, %d merges and balance %d", test.name, result, err, test.attempts, test.merged, test.balance)
			}
			if loaded := must[aggregate.Loaded[Account]](t)(accounts.Load(t.Context(), "a")); loaded.State != result.State || loaded.Version != result.Version {
				t.Errorf("%s: got %+v, want the loaded state %+v", test.name, result, loaded)
			}
			if test.merged == 1 {
				first, last := store.appends[1], store.appends[len(store.appends)-1]
				if first[0].Events[0].ID != last[0].Events[0].ID {
					// The other commands append first, so search for the append that conflicted.
					conflicted := false
					for _, writes := range store.appends[:len(store.appends)-1] {
						conflicted = conflicted || writes[0].Events[0].ID == last[0].Events[0].ID
					}
					if !conflicted {
						t.Errorf("%s: the merged event has a new ID", test.name)
					}
				}
			}
		}
	}
}

func TestMergeOnNewStream(t *testing.T) {
	t.Parallel()
	store := newStub()
	result, err := handleWithInterference(t, store, "new", Deposit{1}.Decide, runCommands(t, "new", Deposit{2}.Decide, Deposit{3}.Decide))
	if err != nil || result.Attempts != 1 || result.Merged != 1 || result.Version != 3 || result.State.Balance != 6 {
		t.Errorf("got %+v, %v, want 1 merge, version 3 and balance 6", result, err)
	}
}

// A unit of work is decided again if it has observed the state other than through decisions that returned events.
func TestObservedStatePreventsMerge(t *testing.T) {
	t.Parallel()
	type member = aggregate.Member[Account, Event]
	for _, test := range []struct {
		name   string
		run    func(a member) error
		merged int
	}{
		{"decided", func(a member) error { return a.Decide(Deposit{1}.Decide) }, 1},
		{"decided twice", func(a member) error { return errors.Join(a.Decide(Deposit{1}.Decide), a.Decide(Deposit{1}.Decide)) }, 1},
		{"state", func(a member) error { _, err := a.State(); return errors.Join(err, a.Decide(Deposit{1}.Decide)) }, 0},
		{"version", func(a member) error {
			err := a.Decide(Deposit{1}.Decide)
			_, err2 := a.Version()
			return errors.Join(err, err2)
		}, 0},
		{"ignored refusal", func(a member) error { _ = a.Decide(Withdraw{1000}.Decide); return a.Decide(Deposit{1}.Decide) }, 0},
		{"decision without events", func(a member) error { return errors.Join(a.Decide(Deposit{1}.Decide), a.Decide(Withdraw{0}.nothing)) }, 0},
		{"ignored ErrExists", func(a member) error {
			err := a.Decide(Deposit{1}.Decide)
			if !errors.Is(a.Create(Deposit{1}.Decide), aggregate.ErrExists) {
				return errors.New("created")
			}
			return err
		}, 0},
	} {
		store := newStub()
		accounts := newAccounts(store)
		must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{100}.Decide))
		var waits sleeps
		runs := 0
		receipt, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
			err := test.run(accounts.In(w, "a"))
			if runs++; runs == 1 {
				must[accountResult](t)(otherProcess(store).Handle(t.Context(), "a", Deposit{5}.Decide))
			}
			return errors.Join(err, accounts.In(w, "b").Decide(Deposit{1}.Decide))
		}, aggregate.WithRetry(waits.retry()))
		if err != nil || receipt.Merged != test.merged || receipt.Attempts != 2-test.merged {
			t.Errorf("%s: got %+v, %v, want %d merges", test.name, receipt, err, test.merged)
		}
		if v := receipt.Versions[mergingAccounts.Stream("a")]; int(v) != len(streamOf(t, store, "a")) || test.merged == 1 && len(waits) != 0 {
			t.Errorf("%s: got %+v, %d events, waits %v, want a matching version and no wait for a merge", test.name, receipt, len(streamOf(t, store, "a")), waits)
		}
	}
}

func (Withdraw) nothing(Account) ([]Event, error) { return nil, nil }

func TestCreatedAndReadOnlyMembersAreNotMerged(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	runs := 0
	_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
		if err := accounts.In(w, "a").Create(Deposit{1}.Decide); err != nil {
			return err
		}
		runs++
		must[accountResult](t)(otherProcess(store).Handle(t.Context(), "a", Deposit{5}.Decide))
		return nil
	})
	if !errors.Is(err, aggregate.ErrExists) || runs != 1 {
		t.Errorf("created member: got %v after %d runs, want ErrExists after 1", err, runs)
	}
	runs = 0
	receipt, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
		a, err := accounts.In(w, "a").State()
		if runs++; runs == 1 {
			must[accountResult](t)(otherProcess(store).Handle(t.Context(), "a", Deposit{5}.Decide))
		}
		return errors.Join(err, accounts.In(w, "c").Decide(Deposit{a.Balance}.Decide))
	})
	if loaded := must[aggregate.Loaded[Account]](t)(accounts.Load(t.Context(), "c")); err != nil || receipt.Merged != 0 || loaded.State.Balance != 10 {
		t.Errorf("read-only member: got %+v, %v, state %+v, want no merge and balance 10", receipt, err, loaded)
	}
}

// Both members of a unit of work conflict, and conflict again after each merge.
func TestMergesOfSeveralMembers(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	others := 0
	store.append = func(next appendFunc, writes []eventstore.Write) (eventstore.AppendResult, error) {
		if len(writes) == 2 && others < 4 { // another writer wins four times
			others++
			id := writes[others%2].Stream
			data, err := catalog.Encode(Deposited{1000})
			if err != nil {
				return eventstore.AppendResult{}, err
			}
			if _, err := store.Store.Append(context.Background(), eventstore.To(id, eventstore.AnyVersion, data)); err != nil {
				return eventstore.AppendResult{}, err
			}
		}
		return next()
	}
	var waits sleeps
	retry := waits.retry()
	retry.Retries = 6
	receipt, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
		return errors.Join(accounts.In(w, "a").Decide(Deposit{1}.Decide), accounts.In(w, "b").Decide(Deposit{2}.Decide))
	}, aggregate.WithRetry(retry))
	if err != nil || receipt.Attempts != 1 || receipt.Merged != 4 || len(waits) != 3 {
		t.Errorf("got %+v, %v, waits %v, want 1 attempt, 4 merges and 3 waits", receipt, err, waits)
	}
	for id, want := range map[string]int64{"a": 2001, "b": 2002} {
		loaded := must[aggregate.Loaded[Account]](t)(accounts.Load(t.Context(), id))
		if loaded.State.Balance != want || receipt.Versions[mergingAccounts.Stream(id)] != 3 {
			t.Errorf("%s: got %+v, %+v, want balance %d at version 3", id, loaded, receipt, want)
		}
	}
}

// Merges count against the retry limit, and a closed stream ends them.
func TestMergesAreBounded(t *testing.T) {
	t.Parallel()
	store := newStub()
	faster := true
	store.append = func(next appendFunc, writes []eventstore.Write) (eventstore.AppendResult, error) {
		if !faster {
			return eventstore.AppendResult{}, &eventstore.ClosedError{Stream: writes[0].Stream}
		}
		data, err := catalog.Encode(Deposited{1000})
		if err != nil {
			return eventstore.AppendResult{}, err
		}
		if _, err := store.Store.Append(context.Background(), eventstore.To(writes[0].Stream, eventstore.AnyVersion, data)); err != nil {
			return eventstore.AppendResult{}, err
		}
		return next()
	}
	result, err := newAccounts(store).Handle(t.Context(), "a", Deposit{1}.Decide)
	// There are four attempts: the first, two merges, and the last, which decides under the lock.
	if !errors.Is(err, eventstore.ErrConflict) || result.Attempts != 2 || result.Merged != 2 || len(store.locked) != 1 {
		t.Errorf("got %+v, %v, want ErrConflict after 2 decisions and 2 merges", result, err)
	}
	store = newStub()
	n := 0
	store.append = func(next appendFunc, writes []eventstore.Write) (eventstore.AppendResult, error) {
		if n++; n > 2 {
			return eventstore.AppendResult{}, &eventstore.ClosedError{Stream: writes[0].Stream}
		}
		return next()
	}
	result, err = handleWithInterference(t, store, "a", Deposit{1}.Decide, runCommands(t, "a", Deposit{5}.Decide))
	if !errors.Is(err, eventstore.ErrStreamClosed) || result.Merged != 1 || n != 3 {
		t.Errorf("closed stream: got %+v, %v after %d appends, want ErrStreamClosed after 3", result, err, n)
	}
}

// If the stream's history was replaced, the command is not merged but decided again on the new history.
func TestRestoredHistoryPreventsMerge(t *testing.T) {
	t.Parallel()
	store := &redirectingStore{stub: newStub()}
	accounts := newAccounts(store)
	must[accountResult](t)(accounts.Handle(t.Context(), "old", Deposit{100}.Decide))
	must[accountResult](t)(accounts.Handle(t.Context(), "new", Deposit{1}.Decide))
	must[accountResult](t)(accounts.Handle(t.Context(), "new", Deposit{1}.Decide))
	store.target = mergingAccounts.Stream("old")
	runs := 0
	result, err := accounts.Handle(t.Context(), "x", func(a Account) ([]Event, error) {
		if runs++; runs == 1 {
			store.target = mergingAccounts.Stream("new") // simulates a restore
		}
		return Withdraw{2}.Decide(a)
	})
	if err != nil || result.Merged != 0 || result.Attempts != 2 || result.State.Balance != 0 {
		t.Errorf("got %+v, %v, want 2 attempts without a merge", result, err)
	}
}

func TestDefinePanicsOnInvalidUnaffected(t *testing.T) {
	t.Parallel()
	foreignType := eventstore.TypeOf[foreign]("other.event")
	for _, test := range []struct {
		option aggregate.TypeOption
		text   string
	}{
		{aggregate.Unaffected(foreignType, deposited), `"other.event", which is not in the catalog`},
		{aggregate.Unaffected(deposited, foreignType), `"other.event", which is not in the catalog`},
		{aggregate.Unaffected(deposited), "names no events"}, {aggregate.Unaffected(nil, deposited), "names no events"},
		{aggregate.Unaffected(deposited, nil), "nil, which is not in the catalog"},
	} {
		text := panicOf(func() { aggregate.Define("account", Account.Evolve, catalog, test.option) })
		if !strings.HasPrefix(text, "aggregate: define ") || !strings.Contains(text, test.text) {
			t.Errorf("got panic %q, want it to contain %q", text, test.text)
		}
	}
}
