package aggregate_test

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestWaitingCommandsShareOneTransaction(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	first := s.hold()
	const callers = 8
	as := func(i int) context.Context {
		return eventstore.WithMetadata(t.Context(), eventstore.Metadata{Actor: "caller" + strconv.Itoa(i)})
	}
	key := aggregate.WithIdempotencyKey("order", aggregate.ForRequest(nil))
	var answers []<-chan answer
	for i := range callers {
		answers = append(answers, s.start(as(i), stock("ink", "ink"), key))
	}
	s.awaitQueued()
	s.gate.open()
	livetest.Check(t, (<-first).err)

	for i, done := range answers {
		got := <-done
		version := eventstore.Version(3 + 2*i)
		if got.err != nil || got.Version != version || got.State.Stock["ink"] != 2+2*i || got.Attempts != 1 {
			t.Fatalf("caller %d got %+v, want its own state at version %d from one decision", i, got, version)
		}
		if actor := history(t, s.store, "hot")[version-1].Metadata.Actor; actor != "caller"+strconv.Itoa(i) {
			t.Errorf("version %d has the actor %q", version, actor)
		}
		again := must[aggregate.Result[shelf]](t)(s.other.Handle(as(i), "hot", stock("ink", "ink"), key))
		if !again.Repeated || again.Version != version || again.Token.String() != got.Token.String() {
			t.Errorf("caller %d: the duplicate got %+v, want the version and token of %+v", i, again, got)
		}
	}
	var transactions int
	livetest.Check(t, s.pool.QueryRow(t.Context(), `SELECT count(DISTINCT xmin::text) FROM daybook.events`).Scan(&transactions))
	if transactions != 2 {
		t.Errorf("got %d transactions, want the stopped one and one for all that waited", transactions)
	}
}

// The first caller takes the only pen and gives up. Each answer of the second would be wrong if it rested on that.
func TestNoAnswerRestsOnAWithdrawnAppend(t *testing.T) {
	t.Parallel()
	picky := eventstore.Route{Topic: "orders", Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		switch {
		case bytes.Contains(e.Data, []byte("quill")):
			return e, errors.New("no message for a quill")
		case bytes.Contains(e.Data, []byte("chalk")):
			panic("no message for chalk")
		}
		return eventstore.EventData{Type: e.Type, ContentType: e.ContentType, Data: e.Data}, nil
	}}
	for name, withoutPen := range map[string]func() ([]event, error){
		"refusal":   func() ([]event, error) { return nil, errOutOfStock },
		"no events": func() ([]event, error) { return nil, nil },
		"events":    func() ([]event, error) { return []event{stocked{"back order"}}, nil },
		"panic":     func() ([]event, error) { panic("no pen") },

		"error of a route": func() ([]event, error) { return []event{stocked{"quill"}}, nil },
		"panic of a route": func() ([]event, error) { return []event{stocked{"chalk"}}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBusyShop(t, picky)
			first := s.hold()
			ctx, cancel := context.WithCancel(t.Context())
			impatient := s.start(ctx, reserve("pen"))
			second := s.start(t.Context(), func(state shelf) ([]event, error) {
				if state.Stock["pen"] == 0 {
					return withoutPen()
				}
				return reserve("pen")(state)
			}, aggregate.WithIdempotencyKey("second", aggregate.ForRequest(nil)))
			cancel()
			if got := <-impatient; !errors.Is(got.err, context.Canceled) || errors.Is(got.err, eventstore.ErrUnconfirmed) {
				t.Errorf("the cancelled caller got %v, want only its context's error", got.err)
			}
			s.gate.open()
			livetest.Check(t, (<-first).err)
			if got := <-second; got.err != nil || got.panicked != nil || got.Written != 1 {
				t.Errorf("got %+v, want the pen", got)
			}
			if state := s.stored(); state.Seen != 2 || state.Stock["pen"] != 0 {
				t.Errorf("got %+v, want one pen stocked and reserved", state)
			}
		})
	}
}

func TestOneCallersFailureFailsNoOther(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	key := aggregate.WithIdempotencyKey("known", aggregate.ForRequest(nil))
	must[aggregate.Result[shelf]](t)(s.other.Handle(t.Context(), "hot", stock("ink"), key))
	first := s.hold()
	duplicate := s.start(t.Context(), stock("ink"), key)
	panics := s.start(t.Context(), func(shelf) ([]event, error) { panic("a bug") })
	refused := s.start(t.Context(), reserve("paper"))
	var inks []<-chan answer
	for range 2 { // the second sees the ink of the duplicate, which is never stored
		inks = append(inks, s.start(t.Context(), reserve("ink")))
	}
	s.awaitQueued()
	s.gate.open()

	livetest.Check(t, (<-first).err)
	if got := <-duplicate; got.err != nil || !got.Repeated || got.Version != 1 {
		t.Errorf("the duplicate got %+v, want the first result", got)
	}
	if got := <-panics; got.panicked != "a bug" {
		t.Errorf("got %+v, want the caller's own panic", got)
	}
	if got := <-refused; !errors.Is(got.err, errOutOfStock) {
		t.Errorf("got %+v, want the caller's own refusal", got)
	}
	a := (<-inks[0]).err
	b := (<-inks[1]).err
	if (a == nil) == (b == nil) || !errors.Is(errors.Join(a, b), errOutOfStock) {
		t.Errorf("got %v and %v, want one ink and one refusal", a, b)
	}
	if state := s.stored(); state.Seen != 3 {
		t.Errorf("got %+v, want three events", state)
	}
}

// The connection breaks before a group is sent, and another process takes the version of its first append. The second
// append then finds the version that it expects, but not the event.
func TestUnconfirmedAppendIsNotSentAgainAfterOtherEvents(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	first := s.hold()
	stocks := s.start(t.Context(), func(state shelf) ([]event, error) {
		if state.Stock["paper"] > 0 {
			return nil, errOutOfStock
		}
		return stock("ink")(state)
	})
	reserves := s.start(t.Context(), reserve("ink"))
	s.awaitQueued()
	s.gate.pass <- struct{}{}
	livetest.Check(t, (<-first).err)
	conn := <-s.gate.arrived
	must[aggregate.Result[shelf]](t)(s.other.Handle(t.Context(), "hot", stock("paper")))
	livetest.Check(t, conn.PgConn().Conn().Close())
	s.gate.open()

	for _, done := range []<-chan answer{stocks, reserves} {
		if got := <-done; !errors.Is(got.err, errOutOfStock) {
			t.Errorf("got %+v, want a refusal on the stored state", got)
		}
	}
	if state := s.stored(); state.Seen != 2 {
		t.Errorf("got %+v, want the pen and the paper", state)
	}
}

func TestBusyStoreDecidesOnCachedStatesButVerifiesThem(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	handle := func(decide func(shelf) ([]event, error)) (reads int64, err error) {
		s.gate.reads.Store(0)
		_, err = s.shelves.Handle(t.Context(), "hot", decide)
		return s.gate.reads.Load(), err
	}
	must[int64](t)(handle(stock("pen")))
	if reads := must[int64](t)(handle(stock("ink"))); reads != 0 {
		t.Errorf("a command after the process's own made %d reads, want none", reads)
	}

	must[aggregate.Result[shelf]](t)(s.other.Handle(t.Context(), "hot", stock("paper")))
	if reads, err := handle(reserve("paper")); err != nil || reads == 0 {
		t.Errorf("got %v after %d reads, want the paper that another process has stocked", err, reads)
	}

	// A failover loses the last event, and another process takes its version.
	must[int64](t)(handle(stock("glue")))
	_, err := s.pool.Exec(t.Context(), `
		SET LOCAL session_replication_role = replica;
		DELETE FROM daybook.events WHERE version = 5;
		UPDATE daybook.streams SET version = 4, last_event_id = (SELECT id FROM daybook.events WHERE version = 4) WHERE version = 5`)
	livetest.Check(t, err)
	must[aggregate.Result[shelf]](t)(s.other.Handle(t.Context(), "hot", stock("tape")))
	if _, err := handle(reserve("glue")); !errors.Is(err, errOutOfStock) {
		t.Errorf("got %v, want a refusal, because the glue was lost", err)
	}
	if state := s.stored(); state.Seen != 5 {
		t.Errorf("got %+v, want five events", state)
	}
}

// A unit of work that only reads a stream stays ahead of the commands that change it afterwards.
func TestUnitsOfWorkShareATransactionInTheOrderOfTheirDecisions(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	first := s.hold()
	decided := make(chan struct{}, 16)
	receipts := make(chan aggregate.Receipt, 1)
	go func() {
		receipt, err := aggregate.Transact(t.Context(), s.store, func(w *aggregate.Work) error {
			defer func() { decided <- struct{}{} }()
			hot, err := s.shelves.In(w, "hot").State()
			if err != nil {
				return err
			}
			return s.shelves.In(w, "report").Create(stock("pens: " + strconv.Itoa(hot.Stock["pen"])))
		})
		if err != nil {
			t.Error(err)
		}
		receipts <- receipt
	}()
	<-decided
	reserves := s.start(t.Context(), reserve("pen"))
	s.awaitQueued()
	s.gate.open()
	livetest.Check(t, errors.Join((<-first).err, (<-reserves).err))

	seen := (<-receipts).Versions[shelfType.Stream("hot")]
	report := must[aggregate.Loaded[shelf]](t)(s.other.Load(t.Context(), "report"))
	isEarlier := history(t, s.store, "report")[0].Position.Ordinal() < history(t, s.store, "hot")[1].Position.Ordinal()
	if isEarlier != (seen == 1) || report.State.Stock["pens: "+strconv.Itoa(2-int(seen))] != 1 {
		t.Errorf("the report %+v saw version %d; it precedes version 2 in the log: %t", report.State, seen, isEarlier)
	}
}
