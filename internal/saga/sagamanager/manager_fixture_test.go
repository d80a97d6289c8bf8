package sagamanager

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/staging"
	"github.com/daybook-go/daybook/saga"
)

// The events of the manager tests. Ops lists the operations that a [scripted] machine performs on receiving the event,
// such as "send x", "again x", "timer x 5s", "cancel x", "cancel all", "close x", "complete", "stick", "fail", "hang"
// and "panic".
type (
	opened struct{ Ops []string } // starts an instance whose key is the stream ID
	poked  struct {
		Key string
		Ops []string
	} // is routed by key
	answered struct{ Ops []string } // is routed by the command that caused it
)

var scriptEvents = eventstore.NewCatalog(eventstore.TypeOf[opened]("script.opened"), eventstore.TypeOf[poked]("script.poked"),
	eventstore.TypeOf[answered]("script.answered"))

// scripted is a machine that performs the operations in its inputs, and logs every input in its state.
type scripted struct {
	name      string
	version   int
	broken    *atomic.Bool  // if true, every reaction fails
	noAnswers bool          // marks a version that is not meant to read answers
	unblock   chan struct{} // the operation "hang" waits for this channel
}

func (m *scripted) Name() string               { return m.name }
func (m *scripted) Version() int               { return m.version }
func (m *scripted) Validate() error            { return nil }
func (m *scripted) Diagram() string            { return "" }
func (m *scripted) Parts() (flow.Parts, error) { return flow.Parts{Machine: m}, nil }
func (m *scripted) Kind() string               { return "flow" }
func (m *scripted) Types() []string {
	return []string{"script.answered", "script.opened", "script.poked"}
}
func (m *scripted) Decode(e eventstore.RecordedEvent) (any, error) {
	return scriptEvents.Decode(e)
}

func (m *scripted) Starts(e *eventstore.RecordedEvent, payload any) (string, bool, error) {
	_, ok := payload.(opened)
	if !ok {
		return "", false, nil
	}
	return e.Stream.ID, true, flow.CheckKey(e.Stream.ID)
}

func (m *scripted) Keys(_ *eventstore.RecordedEvent, payload any) ([]string, error) {
	if p, ok := payload.(poked); ok && p.Key != "" {
		return []string{p.Key}, flow.CheckKey(p.Key)
	}
	return nil, nil
}

func (m *scripted) Answers(e *eventstore.RecordedEvent) bool { return e.Type == "script.answered" }

// scriptState is the state of a scripted machine. Log lists its inputs in order.
type scriptState struct {
	Log  []string
	Sent map[string]int // intents by step
}

func (m *scripted) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	start := in.StoredEvent().ID
	i := &flow.Instance{
		Ref: ref, Version: m.version, State: flow.Running, Data: scriptState{Sent: map[string]int{}}, StartedBy: start,
		Tenant: in.Event.Metadata.Tenant, CorrelationID: in.Event.Metadata.CorrelationID, StartedAt: in.Now,
	}
	if i.CorrelationID == "" {
		i.CorrelationID = start.String()
	}
	fx, err := m.React(ctx, prep, i, in)
	return i, fx, err
}

var errScript = errors.New("as the script says")

func (m *scripted) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (fx flow.Effects, err error) {
	if m.broken != nil && m.broken.Load() {
		return fx, errScript
	}
	data := i.Data.(scriptState)
	var ops []string
	var line string
	switch p := in.Payload.(type) {
	case opened:
		line, ops = "opened", p.Ops
	case poked:
		line, ops = "poked", p.Ops
	case answered:
		line, ops = "answered "+in.Origin.Step, p.Ops
	}
	switch {
	case in.Reply != nil:
		line = "reply " + in.Origin.Step + " " + string(in.Reply.State)
		if in.Origin.Direction == flow.End {
			ops = []string{"complete"}
		}
	case in.Timer != "":
		line, ops = "timer "+in.Timer, strings.Split(strings.TrimPrefix(in.Timer, "do "), ", ")
		if !strings.HasPrefix(in.Timer, "do ") {
			ops = nil
		}
	case in.Action != nil:
		line = "action " + in.Action.Name + " " + in.Action.Step
		if e := in.Action.Event; e != nil && in.Payload == nil {
			return fx, fmt.Errorf("the script has no event %q", e.Type)
		}
		if in.Action.Step == "refuse" {
			return fx, &saga.ActionError{Action: in.Action.Name, Saga: i.Saga, Key: i.Key, Run: i.Run, Reason: "it refuses", Remedy: "ask for something else"}
		}
		ops = strings.Split(in.Action.Step, ", ")
		i.Stuck = flow.Stuck{}
		fx.History = append(fx.History, flow.Entry{Kind: "action", Text: in.Action.Name, Actor: in.Action.Actor, Reason: in.Action.Reason})
	}
	data.Log = append(slices.Clone(data.Log), line)
	for _, op := range ops {
		if err := m.op(ctx, prep, i, &data, &fx, op); err != nil {
			return fx, err
		}
	}
	i.Data = data
	return fx, nil
}

func (m *scripted) op(ctx context.Context, prep flow.Preparer, i *flow.Instance, data *scriptState, fx *flow.Effects, op string) error {
	verb, rest, _ := strings.Cut(op, " ")
	switch verb {
	case "send", "end":
		direction := flow.Do
		if verb == "end" {
			direction = flow.End
		}
		c, err := prep.Prepare(ctx, "target-"+i.Key, rest)
		if err != nil {
			return err
		}
		sent := map[string]int{}
		for step, n := range data.Sent {
			sent[step] = n
		}
		sent[rest]++
		data.Sent = sent
		c.ID, c.Step, c.Direction, c.Intent = flow.CommandID(i.Ref, rest, direction, sent[rest]), rest, direction, sent[rest]
		fx.Commands = append(fx.Commands, c)
		fx.History = append(fx.History, flow.Entry{Kind: "sent", Step: rest})
	case "again":
		fx.Commands = append(fx.Commands, flow.Command{
			ID: flow.CommandID(i.Ref, rest, flow.Do, data.Sent[rest]), Step: rest, Direction: flow.Do, Intent: data.Sent[rest], Again: true,
		})
	case "timer":
		name, after, _ := strings.Cut(rest, " ")
		d, err := time.ParseDuration(after)
		if err != nil {
			return err
		}
		fx.Timers = append(fx.Timers, flow.Timer{Name: name, After: d, Description: "what " + name + " does"})
	case "script": // sets a timer that is due immediately and performs the remaining operations
		fx.Timers = append(fx.Timers, flow.Timer{Name: "do " + rest})
	case "cancel":
		if rest == "all" {
			fx.CancelAll = true
		} else {
			fx.Cancel = append(fx.Cancel, rest)
			fx.Timers = slices.DeleteFunc(fx.Timers, func(t flow.Timer) bool { return t.Name == rest })
		}
	case "close":
		fx.Closed = append(fx.Closed, flow.CommandID(i.Ref, rest, flow.Do, data.Sent[rest]))
	case "complete":
		i.State, fx.CancelAll = flow.Completed, true
		fx.History = append(fx.History, flow.Entry{Kind: "completed"})
	case "reopen":
		i.State = flow.Compensating
		fx.History = append(fx.History, flow.Entry{Kind: "undo"})
	case "stick":
		i.Stuck = flow.Stuck{Reason: flow.DeadLetter, Text: "as the script says"}
	case "fail":
		return errScript
	case "hang":
		<-m.unblock
	case "panic":
		panic("as the script says")
	}
	return nil
}

func (m *scripted) Encode(i *flow.Instance) ([]byte, string, []byte, error) {
	data, err := json.Marshal(i.Data)
	return data, "application/json", []byte("{}"), err
}

func (m *scripted) Restore(i *flow.Instance, data []byte, _ string, _ []byte) error {
	var state scriptState
	err := json.Unmarshal(data, &state)
	if state.Sent == nil {
		state.Sent = map[string]int{}
	}
	i.Data = state
	return err
}

func (m *scripted) HasDeadline(*flow.Step) bool { return false }

func (m *scripted) Mismatch(*flow.Instance) error { return nil }

func (m *scripted) Catalog() *eventstore.Catalog { return nil }

func (m *scripted) Awaits(*flow.Instance) string { return "what the script says" }

// fakeSender is a Sender that stores commands in the table sent. Tests supply the replies.
type fakeSender struct {
	mu      sync.Mutex
	replies []eventstore.RecordedEvent
	more    chan struct{}
}

func newFakeSender() *fakeSender { return &fakeSender{more: make(chan struct{})} }

func (*fakeSender) Schema() string { return "daybook" }

func (*fakeSender) Undeclared() map[reflect.Type]string { return nil }

func (*fakeSender) ResultOf(reflect.Type) reflect.Type { return nil }

func (*fakeSender) Staging() *staging.Executor {
	return &staging.Executor{Route: func(string) stage.Info { return stage.Info{} }}
}

func (*fakeSender) Prepare(_ context.Context, to string, payload any) (flow.Command, error) {
	data, err := json.Marshal(payload)
	return flow.Command{Type: "script.do", Target: to, ContentType: "application/json", Data: data}, err
}

func (*fakeSender) Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []flow.Command) error {
	var ids, steps, actors, causes []string
	var data [][]byte
	for n, c := range commands {
		ids, steps, data = append(ids, c.ID.String()), append(steps, c.Step), append(data, c.Data)
		actors, causes = append(actors, meta[n].Actor), append(causes, meta[n].CausationID)
	}
	_, err := tx.Exec(ctx, `INSERT INTO sent (saga, id, step, data, actor, cause)
SELECT $1, u.* FROM unnest($2::text[], $3::text[], $4::bytea[], $5::text[], $6::text[]) u`, saga, ids, steps, data, actors, causes)
	return err
}

func (p *fakeSender) Replies(string) (Source, func(eventstore.RecordedEvent) (flow.Reply, error), error) {
	return p, func(e eventstore.RecordedEvent) (r flow.Reply, err error) {
		err = json.Unmarshal(e.Data, &r)
		return r, err
	}, nil
}

// reply publishes the result of a command.
func (p *fakeSender) reply(command uuid.UUID, state flow.ReplyState) {
	data, err := json.Marshal(flow.Reply{Command: command, State: state, Reason: "because", At: time.Now()})
	if err != nil {
		panic(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	n := int64(len(p.replies) + 1)
	p.replies = append(p.replies, eventstore.RecordedEvent{
		EventData: eventstore.EventData{ID: uuid.New(), Type: "reply", SchemaVersion: 1, ContentType: "application/json", Data: data},
		Position:  eventstore.PositionAt(n), PartitionKey: command.String(),
	})
	close(p.more)
	p.more = make(chan struct{})
}

func (p *fakeSender) ReadPage(_ context.Context, after eventstore.Position, _ eventstore.Filter, limit int) (protocol.Page, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	from := min(int(after.Ordinal()), len(p.replies))
	to := min(from+limit, len(p.replies))
	return protocol.Page{Events: slices.Clone(p.replies[from:to]), Through: eventstore.PositionAt(int64(to))}, nil
}

func (p *fakeSender) Wait(ctx context.Context, after eventstore.Position) error {
	p.mu.Lock()
	more, n := p.more, int64(len(p.replies))
	p.mu.Unlock()
	if n > after.Ordinal() {
		return nil
	}
	select {
	case <-more:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// scriptFixture is a store in which tests run scripted sagas.
type scriptFixture struct {
	t      testing.TB
	pool   *pgxpool.Pool
	store  *pgstore.Store
	sender *fakeSender
}

func newScriptFixture(t testing.TB, definitions ...testDefinition) *scriptFixture {
	t.Helper()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	w := &scriptFixture{t, pool, store, newFakeSender()}
	w.exec("CREATE TABLE sent (n bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, saga text, id text, step text, data bytea, actor text, cause text)")
	if err := install(t.Context(), pool, definitions...); err != nil {
		t.Fatal(err)
	}
	return w
}

// fastConfig returns a configuration with short leases, polls and backoffs.
func fastConfig() Config {
	return Config{Lease: 500 * time.Millisecond, Poll: 20 * time.Millisecond, RetryBase: time.Millisecond, RetryCap: 20 * time.Millisecond, Attempts: 3}
}

func (w *scriptFixture) manager(cfg Config, definitions ...testDefinition) *Manager {
	w.t.Helper()
	m, err := newTestManager(w.pool, w.store.Log(), w.sender, cfg, definitions...)
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

func (w *scriptFixture) start(m *Manager) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, m.Run)
}

func (w *scriptFixture) exec(sql string, args ...any) int64 {
	w.t.Helper()
	tag, err := w.pool.Exec(context.Background(), sql, args...)
	if err != nil {
		w.t.Fatal(err)
	}
	return tag.RowsAffected()
}

func (w *scriptFixture) append(stream string, cause uuid.UUID, events ...any) {
	w.t.Helper()
	var all []eventstore.EventData
	for _, e := range events {
		d, err := scriptEvents.Encode(e)
		if err != nil {
			w.t.Fatal(err)
		}
		if cause != uuid.Nil {
			d.Metadata.CausationID = cause.String()
		}
		all = append(all, d)
	}
	if _, err := w.store.Append(w.t.Context(), eventstore.To(eventstore.StreamID{Category: "script", ID: stream}, eventstore.AnyVersion, all...)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *scriptFixture) open(key string, ops ...string) { w.append(key, uuid.Nil, opened{ops}) }
func (w *scriptFixture) poke(key string, ops ...string) { w.append("pokes", uuid.Nil, poked{key, ops}) }
func (w *scriptFixture) answer(command uuid.UUID, ops ...string) {
	w.append("answers-"+command.String(), command, answered{ops})
}

// ofAnySaga is a condition that lets a query by key use the primary key. Without it, the query scans the whole index,
// which starves the manager in tests with very many instances.
const ofAnySaga = "saga = ANY (ARRAY(SELECT n.saga FROM daybook.saga_names n))"

// inputs returns the inputs that a run has received, separated by semicolons.
func (w *scriptFixture) inputs(key string, run int) string {
	w.t.Helper()
	var data []byte
	err := w.pool.QueryRow(context.Background(), "SELECT data FROM daybook.sagas WHERE "+ofAnySaga+" AND key = $1 AND run = $2", key, run).Scan(&data)
	if errors.Is(err, pgx.ErrNoRows) {
		return ""
	}
	var m scriptState
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return strings.Join(m.Log, "; ")
}

// awaitInputs waits until a run has received exactly these inputs.
func (w *scriptFixture) awaitInputs(key string, run int, want string) {
	w.t.Helper()
	livetest.Eventually(w.t, key+" has received "+want, func() bool { return w.inputs(key, run) == want }, func() string { return w.inputs(key, run) })
}

// column evaluates an SQL expression on the row of a run.
func (w *scriptFixture) column(key string, run int, name string) string {
	w.t.Helper()
	return w.queryText("SELECT coalesce(("+name+")::text, '') FROM daybook.sagas WHERE "+ofAnySaga+" AND key = $1 AND run = $2", key, run)
}

func (w *scriptFixture) queryText(sql string, args ...any) (text string) {
	w.t.Helper()
	if err := w.pool.QueryRow(context.Background(), sql, args...).Scan(&text); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		w.t.Fatalf("%s: %v", sql, err)
	}
	return text
}

func (w *scriptFixture) queryInt(sql string, args ...any) int {
	w.t.Helper()
	n, err := strconv.Atoi(w.queryText("SELECT ("+sql+")::text", args...))
	if err != nil {
		w.t.Fatal(err)
	}
	return n
}

// awaitValue waits until a query returns want.
func (w *scriptFixture) awaitValue(what, want string, sql string, args ...any) {
	w.t.Helper()
	livetest.Eventually(w.t, what, func() bool { return w.queryText(sql, args...) == want }, func() string { return w.queryText(sql, args...) })
}

// sent returns the step and the number of copies of each distinct command, in the order of sending.
func (w *scriptFixture) sent() []string {
	w.t.Helper()
	return livetest.QueryColumn[string](w.t, w.pool, "SELECT step || ' ' || count(*) FROM sent GROUP BY id, step ORDER BY min(n)")
}

func commandID(saga, key string, run int, step string, intent int) uuid.UUID {
	return flow.CommandID(flow.Ref{Saga: saga, Key: key, Run: run}, step, flow.Do, intent)
}

func script(version int) *scripted { return &scripted{name: "script", version: version} }

func (w *scriptFixture) position(n int64) eventstore.Position { return eventstore.PositionAt(n) }

func (m *scripted) filter() eventstore.Filter { return eventstore.Filter{Types: m.Types()} }

func mustEqual[T any](t testing.TB, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(eventstore.Position{})); diff != "" {
		t.Errorf("mismatch (-want +got):\n%s", diff)
	}
}

// testDefinition is a real definition, or a stand-in with a method Parts.
type testDefinition interface {
	Name() string
	Version() int
	Validate() error
	Diagram() string
}

// seal makes definitions of the stand-ins.
func seal(definitions ...testDefinition) []saga.Definition {
	type sealed struct {
		testDefinition
		flow.Compiled
	}
	all := make([]saga.Definition, len(definitions))
	for i, d := range definitions {
		switch d := d.(type) {
		case saga.Definition:
			all[i] = d
		case interface{ Parts() (flow.Parts, error) }:
			parts, err := d.Parts()
			all[i] = sealed{definitions[i], flow.Compiled{Parts: parts, Err: err}}
		}
	}
	return all
}

func newTestManager(pool *pgxpool.Pool, source Source, sender Sender, cfg Config, definitions ...testDefinition) (*Manager, error) {
	return New(pool, source, sender, cfg, seal(definitions...)...)
}

func install(ctx context.Context, pool *pgxpool.Pool, definitions ...testDefinition) error {
	return Install(ctx, pool, seal(definitions...)...)
}
