package aggregate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

func newAccounts(store aggregate.Store, opts ...aggregate.Option) *aggregate.Repository[Account, Event] {
	var waits sleeps
	return aggregate.NewRepository(store, mergingAccounts, append([]aggregate.Option{aggregate.WithRetry(waits.retry())}, opts...)...)
}

var (
	deposited = eventstore.TypeOf[Deposited]("account.deposited")
	withdrawn = eventstore.TypeOf[Withdrawn]("account.withdrawn")
	catalog   = eventstore.NewCatalog(eventstore.TypeOf[Opened]("account.opened"), deposited, withdrawn)

	// mergingAccounts is the account type with merge rules.
	mergingAccounts = aggregate.Define("account", Account.Evolve, catalog,
		aggregate.Unaffected(deposited, deposited, withdrawn), aggregate.Unaffected(withdrawn, deposited),
		aggregate.Refuses("funds", ErrFunds))
)

// otherProcess returns a repository that bypasses the per-stream queue, as one in another process does.
func otherProcess(store aggregate.Store) *aggregate.Repository[Account, Event] {
	return newAccounts(store, aggregate.WithoutLanes())
}

func key(name string, opts ...aggregate.KeyOption) aggregate.HandleOption {
	return aggregate.WithIdempotencyKey(name, aggregate.ForRequest(nil), opts...)
}

func mustNotDecide(t *testing.T) func(Account) ([]Event, error) {
	return func(Account) ([]Event, error) {
		t.Error("the decision ran unexpectedly")
		return nil, errors.New("decided")
	}
}

// differentDecision is the decision for duplicates. It may run, but its event must not be stored.
func differentDecision(Account) ([]Event, error) { return []Event{Deposited{999}}, nil }

type accountResult = aggregate.Result[Account]

func TestDuplicateReturnsFirstOutcome(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	ctx := t.Context()
	first := must[accountResult](t)(accounts.Handle(ctx, "a", Deposit{100}.Decide, key("k")))
	if first.Repeated || first.Version != 1 || first.Written != 1 || first.Attempts != 1 {
		t.Errorf("first call: got %+v, want 1 event written in 1 attempt", first)
	}
	must[accountResult](t)(accounts.Handle(ctx, "a", Withdraw{30}.Decide))
	again := must[accountResult](t)(newAccounts(store).Handle(ctx, "a", differentDecision, key("k")))
	if !again.Repeated || again.Version != 1 || again.Written != 1 || again.State.Balance != 100 || again.Token.String() != first.Token.String() || again.StateErr != nil {
		t.Errorf("duplicate: got %+v, want the first result %+v", again, first)
	}
	if len(store.appends) != 2 {
		t.Errorf("got %d appends, want 2", len(store.appends))
	}
}

func TestDuplicateSucceedsWhenLoadFails(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	first := must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{100}.Decide, key("k")))
	broken := errors.New("disk on fire")
	store.read = func() error { return broken }
	again, err := accounts.Handle(t.Context(), "a", differentDecision, key("k"))
	if err != nil || !again.Repeated || again.Version != first.Version || !errors.Is(again.StateErr, broken) {
		t.Errorf("got %+v, %v, want a duplicate with StateErr set", again, err)
	}
}

func TestDuplicateReturnsStoredRefusal(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	ctx := t.Context()
	odd := fmt.Errorf("odd: %w", ErrFunds)
	if _, err := accounts.Handle(ctx, "a", func(Account) ([]Event, error) { return nil, odd }, key("k")); err != odd {
		t.Fatalf("got %v, want the first refusal itself", err)
	}
	must[accountResult](t)(accounts.Handle(ctx, "a", Deposit{100}.Decide))
	again, err := accounts.Handle(ctx, "a", differentDecision, key("k"))
	var refused *aggregate.RefusedError
	if !errors.As(err, &refused) || !errors.Is(err, ErrFunds) || !errors.Is(err, aggregate.ErrRefused) || refused.Code != "funds" || err.Error() != odd.Error() || !again.Repeated {
		t.Errorf("got %+v, %v, want the stored refusal with code funds", again, err)
	}
	// An undeclared error keeps only its text.
	shelves := newShelves(store)
	for range 2 {
		_, err = shelves.Handle(ctx, "s", reserve("pen"), key("k2"))
	}
	if !errors.Is(err, aggregate.ErrRefused) || errors.Is(err, errOutOfStock) || err.Error() != errOutOfStock.Error() {
		t.Errorf("undeclared error: got %v, want ErrRefused with the original text", err)
	}
	// An error can be declared per call.
	_, err = shelves.Handle(ctx, "s", reserve("pen"), key("k3"), aggregate.Refuses("stock", errOutOfStock))
	_, again2 := shelves.Handle(ctx, "s", reserve("pen"), key("k3"), aggregate.Refuses("stock", errOutOfStock))
	if err != errOutOfStock || !errors.Is(again2, errOutOfStock) {
		t.Errorf("declared per call: got %v, then %v, want errOutOfStock twice", err, again2)
	}
	wantVersion(t, store, "s", 0)
}

func TestOutcomeWithoutEventsIsStored(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	must[accountResult](t)(accounts.Handle(t.Context(), "a", Open{"ada"}.Decide))
	first := must[accountResult](t)(accounts.Handle(t.Context(), "a", Open{"ada"}.Decide, key("k")))
	must[accountResult](t)(accounts.Handle(t.Context(), "a", Open{"bob"}.Decide))
	again := must[accountResult](t)(accounts.Handle(t.Context(), "a", Open{"ada"}.Decide, key("k")))
	if first.Version != 1 || first.Written != 0 || !again.Repeated || again.Version != 1 || again.State.Owner != "ada" {
		t.Errorf("got %+v, then %+v, want no events and a duplicate at version 1", first, again)
	}
	// With a key too, a decision without events does not conflict with a concurrent write.
	runs := 0
	result, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
		runs++
		must[accountResult](t)(otherProcess(store).Handle(t.Context(), "a", Deposit{1}.Decide))
		return nil, nil
	}, key("k2"))
	if err != nil || runs != 1 || result.Attempts != 1 || result.Version != 2 {
		t.Errorf("got %d runs, %+v, %v, want 1 run at version 2", runs, result, err)
	}
	// A duplicate returns the state that the original call saw, not a later one.
	late := must[accountResult](t)(accounts.Handle(t.Context(), "a", differentDecision, key("k2")))
	if !late.Repeated || late.Version != 2 || late.State.Balance != 0 || late.Written != 0 {
		t.Errorf("duplicate: got %+v, want version 2 and balance 0", late)
	}
}

func TestKeysAreForOneRequestAndScope(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	handle := func(ctx context.Context, id string, opts ...aggregate.KeyOption) (bool, error) {
		result, err := accounts.Handle(ctx, id, Deposit{1}.Decide, key("k", opts...))
		return result.Repeated, err
	}
	by := func(tenant, actor string) context.Context {
		return eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: tenant, Actor: actor})
	}
	long := strings.Repeat("x", 300)
	for i, test := range []struct {
		ctx      context.Context
		id       string
		opts     []aggregate.KeyOption
		repeated bool
		err      error
	}{
		{t.Context(), "a", nil, false, nil},
		{t.Context(), "a", nil, true, nil},
		{t.Context(), "b", nil, false, eventstore.ErrReusedKey},
		{t.Context(), "a", []aggregate.KeyOption{aggregate.ForRequest([]byte("x"))}, false, eventstore.ErrReusedKey},
		{t.Context(), "a", []aggregate.KeyOption{aggregate.InScope("s")}, false, nil},
		{by("", "ada"), "a", []aggregate.KeyOption{aggregate.InScope("")}, true, nil},
		{by("", "ada"), "a", nil, false, nil},
		{by("ada", ""), "a", nil, false, nil},
		{by("a/b", "c"), "a", nil, false, nil},
		{by("a", "b/c"), "a", nil, false, nil},
		{by("a", "b/c"), "a", nil, true, nil},
		{by(long, "a"), "a", nil, false, nil},
		{by(long, "b"), "a", nil, false, nil},
		{by(long, "b"), "a", nil, true, nil},
		{t.Context(), "a", []aggregate.KeyOption{aggregate.InScope(long)}, false, eventstore.ErrInvalid},
	} {
		repeated, err := handle(test.ctx, test.id, test.opts...)
		if repeated != test.repeated || !errors.Is(err, test.err) {
			t.Errorf("case %d: got repeated %v, %v, want %v, %v", i, repeated, err, test.repeated, test.err)
		}
	}
	if _, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("")); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("empty key: got %v, want ErrInvalid", err)
	}
}

// An error that is not a refusal is not stored as the command's outcome.
func TestTransientErrorsAreNotStored(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	nested := func(Account) ([]Event, error) {
		other := newStub()
		other.read = func() error { return errors.New("disk on fire") }
		_, err := newAccounts(other).Handle(t.Context(), "x", Deposit{1}.Decide)
		return nil, fmt.Errorf("look: %w", err)
	}
	fails := func(err error) func(Account) ([]Event, error) {
		return func(Account) ([]Event, error) { return nil, err }
	}
	unstorable := func(Account) ([]Event, error) { return []Event{nil}, nil }
	for i, decide := range []func(Account) ([]Event, error){
		fails(aggregate.Transient(errors.New("no answer"))), fails(fmt.Errorf("x: %w", context.DeadlineExceeded)), fails(context.Canceled),
		fails(&eventstore.ConflictError{}), fails(eventstore.ErrBusy), fails(eventstore.ErrUnconfirmed), fails(aggregate.ErrMisuse), nested, unstorable,
		func(Account) ([]Event, error) { panic("boom") },
	} {
		k := key(fmt.Sprint("k", i))
		func() {
			defer func() { _ = recover() }()
			if _, err := accounts.Handle(t.Context(), "a", decide, k); err == nil {
				t.Errorf("case %d: got success, want an error", i)
			}
		}()
		if result, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, k); err != nil || result.Repeated {
			t.Errorf("case %d: got %+v, %v, want the retry to be executed", i, result, err)
		}
	}
	_, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("v"), aggregate.IfVersion(eventstore.NoStream))
	result, err2 := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("v"), aggregate.IfVersion(eventstore.Exactly(10)))
	if !errors.Is(err, aggregate.ErrVersion) || err2 != nil || result.Repeated {
		t.Errorf("got %v, then %+v, %v, want ErrVersion, then a first execution", err, result, err2)
	}
	if aggregate.Transient(nil) != nil {
		t.Error("Transient(nil) is not nil")
	}
}

func TestRefusalTextIsSanitized(t *testing.T) {
	t.Parallel()
	accounts := newAccounts(newStub())
	bad := errors.New("bad \x00 \xff " + strings.Repeat("é", 5000))
	if _, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) { return nil, bad }, key("k")); err != bad {
		t.Fatalf("got %v, want the decision's error", err)
	}
	_, err := accounts.Handle(t.Context(), "a", differentDecision, key("k"))
	if !errors.Is(err, aggregate.ErrRefused) || len(err.Error()) > 8<<10 || !strings.HasSuffix(err.Error(), "é…") {
		t.Errorf("got %d bytes: %.40s, want a refusal truncated to 8 KiB", len(err.Error()), err)
	}
}

// If a refusal cannot be stored, the caller gets the store's error instead.
func TestRefusalThatCannotBeStored(t *testing.T) {
	t.Parallel()
	store := newStub()
	broken := errors.New("disk on fire")
	store.once.intercept = func(onceFunc, eventstore.Claim, eventstore.Outcome) (eventstore.Outcome, error) {
		return eventstore.Outcome{}, broken
	}
	_, err := newAccounts(store).Handle(t.Context(), "a", Withdraw{1}.Decide, key("k"))
	if !errors.Is(err, broken) || errors.Is(err, ErrFunds) {
		t.Errorf("got %v, want only the store's error", err)
	}
}

func TestUnconfirmedAppendWithKeyIsResent(t *testing.T) {
	t.Parallel()
	lost := fmt.Errorf("connection lost: %w", eventstore.ErrUnconfirmed)
	for _, refused := range []bool{false, true} {
		for _, stored := range []bool{false, true} {
			store := newStub()
			n := 0
			store.once.intercept = func(next onceFunc, _ eventstore.Claim, _ eventstore.Outcome) (eventstore.Outcome, error) {
				if n++; n > 1 {
					return next()
				}
				if stored {
					_, _ = next()
				}
				return eventstore.Outcome{}, lost
			}
			command, want := Deposit{1}.Decide, error(nil)
			if refused {
				command, want = Withdraw{1}.Decide, ErrFunds
			}
			result, err := newAccounts(store).Handle(t.Context(), "a", command, key("k"))
			if err != want || result.Repeated || n != 2 || store.once.claims[0].Call != store.once.claims[1].Call {
				t.Errorf("refused %v, stored %v: got %+v, %v after %d appends, want 2 appends with one call ID", refused, stored, result, err, n)
			}
		}
	}
	// No append is ever confirmed, but the caller's retry finds the stored outcome.
	store := newStub()
	store.once.intercept = func(next onceFunc, _ eventstore.Claim, _ eventstore.Outcome) (eventstore.Outcome, error) {
		_, _ = next()
		return eventstore.Outcome{}, lost
	}
	if _, err := newAccounts(store).Handle(t.Context(), "a", Deposit{7}.Decide, key("k")); !errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Fatal(err)
	}
	result, err := newAccounts(store).Handle(t.Context(), "a", differentDecision, key("k"))
	if err != nil || !result.Repeated || result.State.Balance != 7 {
		t.Errorf("got %+v, %v, want a duplicate with balance 7", result, err)
	}
}

// Another process executes the command between this call's decision and its append.
func TestOutcomeOfAnotherProcessIsFound(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		command func(Account) ([]Event, error)
		decided func(Account) ([]Event, error)
		want    error
	}{
		{"both accept", Deposit{1}.Decide, Deposit{1}.Decide, nil}, {"the first accepted", Deposit{1}.Decide, Withdraw{1}.Decide, nil},
		{"the first refused", Withdraw{1}.Decide, Deposit{1}.Decide, ErrFunds}, {"both refuse", Withdraw{1}.Decide, Withdraw{1}.Decide, ErrFunds},
	} {
		store := newStub()
		runs := 0
		result, err := newAccounts(store).Handle(t.Context(), "a", func(a Account) ([]Event, error) {
			if runs++; runs == 1 {
				// Use another store value, so that the in-process key lock does not apply.
				_, _ = newAccounts(&otherProcessStore{store}).Handle(t.Context(), "a", test.command, key("k"))
			}
			return test.decided(a)
		}, key("k"))
		if !errors.Is(err, test.want) || !result.Repeated || runs != 1 {
			t.Errorf("%s: got %+v, %v after %d runs, want the other process's outcome after 1 run", test.name, result, err, runs)
		}
		if test.want == nil && (result.Version != 1 || result.State.Balance != 1) {
			t.Errorf("%s: got %+v, want version 1 and balance 1", test.name, result)
		}
		if events := len(streamOf(t, store, "a")); (events == 1) != (test.want == nil) {
			t.Errorf("%s: got %d events, want 1 only if the first call was accepted", test.name, events)
		}
	}
}

// otherProcessStore wraps a stub, so that it looks like the store of another process.
type otherProcessStore struct{ *stub }

func streamOf(t *testing.T, store eventstore.StreamReader, id string) (events []eventstore.RecordedEvent) {
	t.Helper()
	for e, err := range store.ReadStream(t.Context(), mergingAccounts.Stream(id), eventstore.Range{}) {
		if err != nil {
			t.Fatal(err)
		}
		events = append(events, e)
	}
	return events
}

func TestKeysInTransactions(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	runs := 0
	run := func(cents int64) func(w *aggregate.Work) error {
		return func(w *aggregate.Work) error {
			runs++
			data := []byte("ignored")
			w.SetResult(data)
			data = []byte("receipt 7")
			w.SetResult(data)
			data[0] = 'X'
			if err := accounts.In(w, "a").Decide(Withdraw{cents}.Decide); err != nil {
				return err
			}
			return accounts.In(w, "b").Decide(Deposit{cents}.Decide)
		}
	}
	must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{10}.Decide))
	first, err := aggregate.Transact(t.Context(), store, run(4), key("k"))
	again, err2 := aggregate.Transact(t.Context(), store, run(4), key("k"))
	if err != nil || err2 != nil || runs != 1 || first.Repeated || !again.Repeated || !bytes.Equal(again.Result, []byte("receipt 7")) || !bytes.Equal(first.Result, again.Result) {
		t.Fatalf("got %+v, %v, then %+v, %v after %d runs, want the same result twice after 1 run", first, err, again, err2, runs)
	}
	if again.Versions[mergingAccounts.Stream("a")] != 2 || again.Versions[mergingAccounts.Stream("b")] != 1 || again.Token.String() != first.Token.String() || !again.RecordedAt.Equal(first.RecordedAt) {
		t.Errorf("got %+v, want the versions, token and time of %+v", again, first)
	}
	_, err = aggregate.Transact(t.Context(), store, run(100), key("k2"))
	_, err2 = aggregate.Transact(t.Context(), store, run(100), key("k2"), aggregate.Refuses("funds", ErrFunds))
	var refused *aggregate.RefusedError
	if err != ErrFunds || !errors.As(err2, &refused) || refused.Code != "funds" || !errors.Is(err2, ErrFunds) {
		t.Errorf("got %v, then %v, want ErrFunds, then its stored refusal", err, err2)
	}
	create := func(w *aggregate.Work) error { return accounts.In(w, "a").Create(Deposit{1}.Decide) }
	_, err = aggregate.Transact(t.Context(), store, create, key("k3"))
	_, err2 = aggregate.Transact(t.Context(), store, create, key("k3"))
	var exists *aggregate.ExistsError
	if !errors.As(err, &exists) || exists.Version != 2 || !errors.Is(err2, aggregate.ErrExists) || !errors.Is(err2, aggregate.ErrRefused) {
		t.Errorf("got %v, then %v, want an ExistsError, then its stored refusal", err, err2)
	}
	plain, err := aggregate.Transact(t.Context(), store, run(1))
	if err != nil || string(plain.Result) != "receipt 7" {
		t.Errorf("without a key: got %+v, %v, want the result that was set", plain, err)
	}
}

func TestKeyFromContext(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	withKey := func() context.Context {
		return aggregates.ContextWithIdempotencyKey(t.Context(), "k", aggregate.ForRequest(nil), aggregate.InScope("s"))
	}
	repeated := func(ctx context.Context, opts ...aggregate.HandleOption) bool {
		t.Helper()
		return must[accountResult](t)(accounts.Handle(ctx, "a", Deposit{1}.Decide, opts...)).Repeated
	}
	if repeated(withKey()) || !repeated(withKey()) || !repeated(t.Context(), key("k", aggregate.InScope("s"))) {
		t.Error("the same key differs between the context and the option")
	}
	if repeated(withKey(), key("other")) || !repeated(withKey(), key("other")) {
		t.Error("the option does not override the context's key")
	}
	for range 2 {
		if repeated(aggregates.ContextWithIdempotencyKey(withKey(), "")) {
			t.Error("an empty key does not remove the context's key")
		}
	}
	run := func(w *aggregate.Work) error { return accounts.In(w, "b").Decide(Deposit{1}.Decide) }
	if _, err := aggregate.Transact(withKey(), store, run); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("another operation with the same key: got %v, want ErrReusedKey", err)
	}
}

func TestExpire(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	ctx := t.Context()
	request := aggregate.ForRequest([]byte("deposit"))
	for _, repeated := range []bool{false, true} {
		outcome, err := aggregates.Expire(ctx, store, "late", request)
		if err != nil || outcome.Kind != eventstore.OutcomeExpired || outcome.Repeated != repeated {
			t.Fatalf("got %+v, %v, want OutcomeExpired, repeated only the second time", outcome, err)
		}
	}
	_, err := accounts.Handle(ctx, "a", differentDecision, key("late", request))
	var expired *aggregate.ExpiredError
	if !errors.As(err, &expired) || expired.Key != "late" || !errors.Is(err, aggregate.ErrExpired) {
		t.Errorf("expired command: got %v, want an ExpiredError", err)
	}
	if _, err = accounts.Handle(ctx, "a", differentDecision, key("late")); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("another request: got %v, want ErrReusedKey", err)
	}
	must[accountResult](t)(accounts.Handle(ctx, "a", Deposit{1}.Decide, key("early", request)))
	if outcome, err := aggregates.Expire(ctx, store, "early", request); err != nil || outcome.Kind != eventstore.OutcomeDone || !outcome.Repeated {
		t.Errorf("Expire after the command: got %+v, %v, want a repeated OutcomeDone", outcome, err)
	}
	// The command expires during its decision.
	_, err = accounts.Handle(ctx, "a", func(Account) ([]Event, error) {
		_, err := aggregates.Expire(ctx, store, "both")
		return []Event{Deposited{1}}, err
	}, key("both"))
	if !errors.Is(err, aggregate.ErrExpired) || len(streamOf(t, store, "a")) != 1 {
		t.Errorf("expired during the decision: got %v, want ErrExpired", err)
	}
	for _, opts := range [][]aggregate.HandleOption{{key("locked"), aggregate.Exclusive()}, {key("refused")}} {
		_, err = accounts.Handle(ctx, "a", func(a Account) ([]Event, error) {
			_, err := aggregates.Expire(ctx, store, []string{"locked", "refused"}[min(1, 2-len(opts))])
			if len(opts) == 1 && err == nil {
				err = ErrFunds
			}
			return []Event{Deposited{1}}, err
		}, opts...)
		if !errors.Is(err, aggregate.ErrExpired) || len(streamOf(t, store, "a")) != 1 {
			t.Errorf("expired during the decision, %d options: got %v, want ErrExpired", len(opts), err)
		}
	}
	if _, err := aggregates.Expire(ctx, store, ""); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("empty key: got %v, want ErrInvalid", err)
	}
}

func TestRefusesPanicsOnInvalidArguments(t *testing.T) {
	t.Parallel()
	for _, f := range []func(){
		func() { aggregate.Refuses("", ErrFunds) }, func() { aggregate.Refuses("x", nil) }, func() { aggregate.Refuses("a\x00", ErrFunds) },
	} {
		if text := panicOf(f); !strings.HasPrefix(text, "aggregate: refuses") {
			t.Errorf("got panic %q, want one from Refuses", text)
		}
	}
}

type commandObserver struct {
	eventstore.NopObserver
	commands []eventstore.CommandObservation
}

func (o *commandObserver) ObserveCommand(c eventstore.CommandObservation) {
	o.commands = append(o.commands, c)
}

func TestCommandsAreObserved(t *testing.T) {
	t.Parallel()
	o := &commandObserver{}
	store := newStub()
	accounts := newAccounts(store, aggregate.WithObserver(o))
	for _, decide := range []func(Account) ([]Event, error){Deposit{1}.Decide, Deposit{1}.Decide, Withdraw{10}.Decide} {
		_, _ = accounts.Handle(t.Context(), "a", decide, key(fmt.Sprint("k", len(o.commands)/2)))
	}
	_, _ = aggregate.Transact(t.Context(), store, func(*aggregate.Work) error { return nil }, aggregate.WithObserver(o))
	want := []eventstore.CommandObservation{
		{Name: "handle account", Attempts: 1, Events: 1}, {Name: "handle account", Repeated: true},
		{Name: "handle account", Attempts: 1, Err: ErrFunds}, {Name: "transact", Attempts: 1},
	}
	if len(o.commands) != len(want) {
		t.Fatalf("got %+v, want %+v", o.commands, want)
	}
	for i, c := range o.commands {
		if c.Duration <= 0 || c.Duration > time.Minute {
			t.Errorf("command %d: got the implausible duration %s", i, c.Duration)
		}
		c.Duration = 0
		if c != want[i] {
			t.Errorf("command %d: got %+v, want %+v", i, c, want[i])
		}
	}
}
