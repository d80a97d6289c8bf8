package privacy_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

func (f *fixture) enqueue(e eventstore.EventData) error {
	return pgx.BeginFunc(f.Context(), f.pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(f.Context(), tx, outbox.Message{Topic: "mail", Key: "k", Type: e.Type, ContentType: e.ContentType, Data: e.Data})
	})
}

func TestValuesThatCouldNotBeErasedAreRefused(t *testing.T) {
	f, other, w := newFixture(t), newFixture(t), write(events, ann)
	f.keys.Close()
	wantIs(t, f.tryAppend(w), privacy.ErrNoKeys)
	wantIs(t, f.enqueue(w.Events[0]), privacy.ErrNoKeys)
	must(memory.New(memory.Config{}).Append(t.Context(), w))

	wantIs(t, other.tryAppend(write(events, Registered{Customer: ann.Email, Email: ann.Email})), eventstore.ErrInvalid)
	w.Stream.ID = ann.Email
	wantIs(t, other.tryAppend(w), eventstore.ErrInvalid)
	_, err := events.Encode(Registered{Email: ann.Email})
	wantIs(t, err, eventstore.ErrInvalid)
	other.forget("bob") // bob has no key yet
	wantIs(t, other.tryAppend(write(events, bob)), privacy.ErrForgotten)
}

func TestMessagesAreEncrypted(t *testing.T) {
	f := newFixture(t)
	f.store = livetest.Store(t, f.pool, pgstore.Config{Routes: []eventstore.Route{{
		Topic: "mapped", Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
			return events.Encode(must(events.Decode(eventstore.RecordedEvent{EventData: e})))
		},
	}}})
	e := f.add(events, ann)
	livetest.Check(t, f.enqueue(e.EventData))
	livetest.Check(t, f.enqueue(must(events.Encode(ann))))
	rows, _ := f.pool.Query(t.Context(), `SELECT id, data FROM daybook.outbox`)
	if n := must(pgx.ForEachRow(rows, []any{&e.ID, &e.Data}, func() error {
		if f.wantDecoded(events, e, ann); bytes.Contains(e.Data, []byte(ann.Email)) {
			t.Errorf("stored in clear: %q", e.Data)
		}
		return nil
	})).RowsAffected(); n != 3 {
		t.Errorf("%d messages, want 3", n)
	}
}

func TestRepeatedAppendComparesContent(t *testing.T) {
	f, first, changed := newFixture(t), write(events, ann), write(events, Registered{"ann", "other", "pro"})
	first.Events[0].ID, changed.Events[0].ID = uuid.Max, uuid.Max
	livetest.Check(t, f.tryAppend(first))
	if !must(f.store.Append(t.Context(), first)).Repeated {
		t.Error("the retry was appended")
	}
	wantIs(t, f.tryAppend(changed), eventstore.ErrReusedID)
}

func TestRequestHashCannotConfirmErasedValues(t *testing.T) {
	f := newFixture(t)
	send := func(key string, data []byte) error {
		claim := eventstore.Claim{Key: key, Request: slices.Concat([]byte("transact\x00register\x00"), data, []byte("\x00to\x00ann"))}
		_, err := f.store.AppendOnce(t.Context(), claim, eventstore.Outcome{})
		return err
	}
	marked, sealed, guess := must(events.Encode(ann)).Data, f.add(events, ann).Data, must(events.Encode(Registered{"ann", "guess", "pro"})).Data
	for key, first := range map[string][]byte{"tagged": marked, "before tagging": must(eventstore.Msgpack.Marshal(ann))} {
		for _, data := range [][]byte{first, marked, sealed} {
			livetest.Check(t, send(key, data))
		}
		wantIs(t, send(key, guess), eventstore.ErrReusedKey)
	}
	f.forget("ann")
	for _, data := range [][]byte{marked, sealed, guess} {
		livetest.Check(t, send("tagged", data))
	}
	wantIs(t, send("tagged", must(events.Encode(bob)).Data), eventstore.ErrReusedKey)
}

func TestKeysLoadWhenPoolIsExhausted(t *testing.T) {
	testscale.Long(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		f := newFixture(t)
		e := f.add(events, ann)
		cfg := livetest.RuntimeRole(t, f.pool, "daybook").Config()
		cfg.MaxConns, cfg.ConnConfig.DefaultQueryExecMode = 1, mode
		f.pool = livetest.Connect(t, cfg)
		f.restart()
		livetest.Check(t, pgx.BeginFunc(t.Context(), f.pool, func(tx pgx.Tx) error {
			f.wantDecoded(events, e, ann)
			must(livetest.InTx(f.store, tx).Append(t.Context(), write(events, bob)))
			return f.keys.Rotate(t.Context())
		}))
		f.forget("ann")
		f.wantDecoded(events, f.read()[1], bob)
	}
}
