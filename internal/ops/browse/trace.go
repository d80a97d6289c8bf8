package browse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/outbox/commands"
)

// TraceQuery selects a page of a trace.
type TraceQuery struct {
	ID string
	// Tenant, if set, leaves out other tenants, which can use the same ID.
	Tenant string
	// From is the first position to search. If it is 0, the search covers the whole log with the correlation index.
	// Without the index it covers Scan positions: those around Near, or else the newest.
	// If a limit ends the trace before Near, the trace starts shortly before Near instead.
	From, Near, Scan int64
	// Limit bounds the events, and separately the messages. Limit and Scan must be positive.
	Limit int
}

// Trace holds the events and commands of a correlation ID within a range of positions.
type Trace struct {
	ID string `json:"correlation_id"`
	// Complete means that the range is the whole log and no limit was reached.
	Complete bool  `json:"complete"`
	Indexed  bool  `json:"indexed"`
	From     int64 `json:"from,string"`
	Through  int64 `json:"through,string"`
	End      int64 `json:"log_end,string"`
	// Earlier and Later are the values of From that continue the search, or 0.
	Earlier int64  `json:"earlier,string,omitempty"`
	Later   int64  `json:"later,string,omitempty"`
	Sagas   []Saga `json:"sagas"`
	// Nodes is the causation tree in depth-first order.
	Nodes []*Node `json:"nodes"`

	tenant      string // validated, so it needs no escaping in SQL
	partialScan bool   // the scan is shorter than the log, so the correlation index would help
	limited     bool   // a limit shortened the range
	missing     string // describes a missing table partition in the range
}

// Warning explains an incomplete trace. It is empty for a complete one.
func (t Trace) Warning() string {
	if t.Complete {
		return ""
	} else if t.missing != "" {
		return t.missing
	} else if t.Earlier == 0 && t.Later == 0 {
		return "This trace may be incomplete: its sagas sent more commands than the limit. See `daybook saga history`."
	}
	covers := fmt.Sprintf("it covers positions %d to %d of %d.", t.From, t.Through, t.End)
	if t.limited {
		return "This trace reached the limit of one page: " + covers
	}
	text := "This trace may be incomplete: " + covers
	if t.partialScan {
		text += " To search a long log at once, run `daybook migrate --index-correlations`."
	}
	return text
}

// Trace reads the committed events and outbox messages of a correlation ID, and the sagas that connect them.
func (r Reader) Trace(ctx context.Context, q TraceQuery) (Trace, error) {
	if q.ID == "" {
		return Trace{}, invalid("correlation ID", "", "is empty", "copy it from an event")
	}
	if err := cmp.Or(checkText("correlation ID", q.ID), checkTenant(q.Tenant)); err != nil {
		return Trace{}, err
	}
	t, err := r.traceRange(ctx, q)
	if err != nil {
		return t, err
	}
	nodes, err := r.traceNear(ctx, &t, q)
	if err != nil {
		return t, err
	}
	if t.Through < t.End {
		t.Later = t.Through + 1
	}
	t.missing, err = r.describeMissing(ctx, t.From, t.Through)
	if err != nil {
		return t, err
	}
	t.Complete = t.Earlier == 0 && t.Later == 0 && t.missing == ""
	if err := r.traceSagas(ctx, &t, nodes, q.Limit); err != nil && !pgsql.IsMissing(err) { // older schemas have no sagas
		return t, err
	}
	t.Nodes = nodes.depthFirst()
	return t, nil
}

func (r Reader) traceRange(ctx context.Context, q TraceQuery) (t Trace, err error) {
	t = Trace{ID: q.ID, tenant: q.Tenant, From: max(q.From, 1), Sagas: []Saga{}}
	if t.Indexed, err = pgx.CollectOneRow(r.query(ctx, indexedSQL), pgx.RowTo[bool]); err != nil {
		return t, wrap("indexes", err)
	}
	if t.End, err = r.log().End(ctx); err != nil {
		return t, wrap("the end of the log", err)
	}
	if q.From < 0 || q.From > max(t.End, 1) {
		return t, invalid("from", q.From, "is outside the log", "omit it, or give the position of an event")
	}
	if t.Indexed || q.Scan > t.End {
		q.Scan = t.End
	}
	if q.From == 0 {
		t.From = t.End - q.Scan + 1
		if q.Near > 0 { // most of a trace follows its first event
			t.From = max(1, min(t.From, q.Near-q.Scan/4))
		}
	}
	if t.From > 1 {
		t.Earlier = max(1, t.From-q.Scan)
	}
	t.Through, t.partialScan = min(t.End, t.From+q.Scan-1), q.Scan < t.End
	return t, nil
}

// traceNear reads the range of t, and moves its start forward if a limit would leave out q.Near.
func (r Reader) traceNear(ctx context.Context, t *Trace, q TraceQuery) (*tree, error) {
	from, through := t.From, t.Through
	nodes, err := r.traceLog(ctx, t, q.Limit)
	t.limited = t.Through < through
	if err != nil || q.From > 0 || q.Near <= t.Through || q.Near > through {
		return nodes, err
	}
	earlier, err := r.log().Positions(ctx, eventlog.Query{
		After: from, Through: q.Near - 1, Where: t.match(), Args: []any{t.ID}, Limit: q.Limit / 2,
		Backward: true, Unchecked: true,
	})
	if err != nil {
		return nil, wrap("events", err)
	}
	before := slices.Min(append(earlier, q.Near))
	for _, start := range []int64{before, q.Near} { // messages or large payloads can also fill the page
		t.Earlier, t.From, t.Through = from, start, through
		if nodes, err = r.traceLog(ctx, t, q.Limit); err != nil || t.Through >= q.Near {
			break
		}
	}
	return nodes, err
}

// match is the SQL condition for rows with the correlation ID in $1.
func (t Trace) match() string {
	match := eventlog.TraceID + ` = $1`
	if t.Indexed {
		match += ` AND ` + eventlog.TraceHash + ` = hashtextextended($1, 0)`
	}
	if t.tenant != "" {
		match += ` AND tenant = '` + t.tenant + `'`
	}
	return match
}

// traceLog reads the events and messages in the range of t, and shortens the range if they reach a limit.
func (r Reader) traceLog(ctx context.Context, t *Trace, limit int) (*tree, error) {
	match := t.match()
	page, err := r.log().Scan(ctx, eventlog.Query{After: t.From - 1, Through: t.Through, Where: match, Args: []any{t.ID}, Limit: limit, Unchecked: true})
	if err != nil {
		return nil, wrap("events", err)
	}
	t.Through = page.Through.Ordinal()
	sql := `
SELECT first_position, id::text, causation_id, type, topic, key, ` + ownerSQL + `, recorded_at FROM {schema}.outbox
 WHERE ` + match + ` AND first_position BETWEEN $2 AND $3 AND data IS NOT NULL AND type <> $5
 UNION SELECT position, id::text, causation_id, type, 'commands', key, owner, recorded_at FROM {schema}.queued_commands
 WHERE ` + match + ` AND position BETWEEN $2 AND $3`
	messages, err := collect[struct {
		Position                    int64
		ID, Cause, Type, Topic, Key string
		Tenant                      string
		At                          time.Time
	}]("outbox messages", r.query(ctx, sql+` ORDER BY first_position FETCH FIRST ($4::bigint) ROWS WITH TIES`, t.ID, t.From, t.Through, limit, wire.ReplyType))
	if len(messages) >= limit {
		t.Through = messages[len(messages)-1].Position
	}
	nodes := &tree{byID: map[string]*Node{}}
	for _, e := range page.Events {
		if e.Position.Ordinal() <= t.Through {
			nodes.add(&Node{Kind: "event", ID: e.ID.String(), CausationID: e.Metadata.CausationID, Type: e.Type, At: e.RecordedAt, Event: new(r.event(e))})
		}
	}
	for _, m := range messages {
		n := &Node{Kind: "message", ID: m.ID, CausationID: m.Cause, Type: m.Type, At: m.At.UTC(), Target: m.Topic}
		if m.Topic == commands.Topic {
			n.Kind = "command"
			n.Target = tenancy.TrimKey(m.Tenant, m.Key)
			n.Tenant = m.Tenant
		}
		if nodes.byID[m.ID] == nil { // a retry sends the same ID again
			nodes.add(n)
		}
	}
	return nodes, err
}

// traceSagas adds the instances that sent a command of the trace or have the key of one of its streams, and their commands.
func (r Reader) traceSagas(ctx context.Context, t *Trace, nodes *tree, limit int) error {
	var ids, keys []string
	hasEvents := map[string]bool{}
	for _, n := range nodes.all {
		ids = append(ids, n.ID)
		if cause, err := uuid.Parse(n.CausationID); err == nil {
			ids = append(ids, cause.String())
		}
		if n.Event != nil {
			_, id, _ := strings.Cut(n.Event.Stream, "-")
			keys = append(keys, n.Event.Stream, id, asSagaKey(n.Event.Stream))
			hasEvents[n.CausationID] = true
		}
	}
	sagas, err := collect[Saga]("sagas", r.query(ctx, traceSagasSQL, ids, distinct(keys), t.ID))
	if err == nil {
		err = r.summarize(ctx, sagas)
	}
	if err != nil {
		return err
	}
	t.Sagas = sagas
	// Only the saga knows the commands that left no event and are no longer in the outbox.
	var names, instances []string
	var runs []int
	for _, s := range sagas {
		if s.CorrelationID == t.ID {
			names, instances, runs = append(names, s.Name), append(instances, s.Key), append(runs, s.Run)
		}
	}
	sent, err := collect[struct {
		ID, Origin, Type, Target string
		At                       time.Time
		Step
	}]("saga commands", r.query(ctx, traceCommandsSQL, ids, names, instances, runs, limit))
	wholeLog := t.Complete
	t.Complete = wholeLog && len(sent) < limit
	for _, c := range sent {
		n := nodes.byID[c.ID]
		if n == nil {
			n = nodes.add(&Node{ID: c.ID, Type: c.Type, At: c.At.UTC()})
		}
		n.Kind, n.Target, n.Step, n.origin = "command", cmp.Or(c.Target, n.Target), &c.Step, c.Origin
		if !wholeLog && c.State == "done" && !hasEvents[c.ID] {
			n.Note = "its events, if any, are outside this range"
		}
	}
	return err
}

const (
	// ownerSQL is the tenant in the stored key of an outbox message.
	ownerSQL = `CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN tenant ELSE '' END`

	// An index of a partitioned table is valid once every partition has it.
	indexedSQL = `
SELECT count(*) = 2 FROM pg_index
 WHERE indisvalid AND indexrelid IN (to_regclass('{schema}.events_by_correlation'), to_regclass('{schema}.outbox_by_correlation'))`

	commandsByID = `unnest($1::text[]) u(id), LATERAL (SELECT * FROM {schema}.saga_commands WHERE command = u.id::uuid OFFSET 0) c`
	commandSaga  = `LATERAL (SELECT * FROM {schema}.sagas WHERE saga = c.saga AND key = c.key AND run = c.run OFFSET 0) s`

	traceSagasSQL = sagaNamesSQL + `
SELECT ` + sagaColumns + ` FROM ` + commandsByID + `, ` + commandSaga + `
UNION
SELECT ` + sagaColumns + ` FROM n,
       LATERAL (SELECT * FROM {schema}.sagas WHERE saga = n.saga AND key = ANY ($2::text[]) AND correlation_id = $3 OFFSET 0) s
 ORDER BY 1, 2, 3`

	// A reactor has no instance: the key of its commands is the ID of their event.
	traceCommandsSQL = `
SELECT DISTINCT c.command::text, coalesce(s.started_by::text, c.key), c.type, c.target, c.sent_at,
       c.saga, c.key, c.run, c.step, c.direction, coalesce((SELECT ` + commandadmin.AnswerSQL + ` FROM (SELECT c.*) s), c.state), c.reason
  FROM (SELECT c.* FROM ` + commandsByID + `
        UNION ALL
        (SELECT c.* FROM unnest($2::text[], $3::text[], $4::int[]) i(saga, key, run),
                LATERAL (SELECT * FROM {schema}.saga_commands WHERE saga = i.saga AND key = i.key AND run = i.run
                          ORDER BY sent_at DESC LIMIT $5) c LIMIT $5)) c
  LEFT JOIN ` + commandSaga + ` ON true
 ORDER BY 5, 1`
)

// Node is one entry of a causation tree.
type Node struct {
	// Kind is "event", "command" (asynchronous, or from a saga) or "message" (any other outbox message).
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Parent is the ID of the node above. It is the CausationID if that is in the trace. Otherwise a saga's command
	// follows the event that started the saga, and other nodes are roots.
	Parent      string    `json:"parent,omitempty"`
	Depth       int       `json:"depth"`
	CausationID string    `json:"causation_id,omitempty"`
	Type        string    `json:"type"`
	At          time.Time `json:"at"`
	Target      string    `json:"target,omitempty"` // a command's addressee, or a message's topic
	Tenant      string    `json:"tenant,omitempty"` // of a command that the outbox or the queue still has
	Event       *Event    `json:"event,omitempty"`
	Step        *Step     `json:"sent_by,omitempty"`
	// Note marks a command that succeeded but has no events in an incomplete trace.
	Note string `json:"note,omitempty"`

	origin string // the event that started the command's saga
}

// Level is Depth, limited so that indentation fits on a screen.
func (n *Node) Level() int { return min(n.Depth, 16) }

// Step is the saga step that sent a command, and the command's result.
type Step struct {
	Saga      string `json:"saga"`
	Key       string `json:"key"`
	Run       int    `json:"run"` // 0 for a reactor
	Name      string `json:"step"`
	Direction string `json:"direction"`
	State     string `json:"state"`
	Reason    string `json:"reason,omitempty"`
}

// Label names the step, or its compensation.
func (s *Step) Label() string {
	if s.Direction == "undo" {
		return "undo " + s.Name
	}
	return s.Name
}

type tree struct {
	all  []*Node
	byID map[string]*Node
}

func (t *tree) add(n *Node) *Node {
	t.all, t.byID[n.ID] = append(t.all, n), cmp.Or(t.byID[n.ID], n)
	return n
}

// depthFirst returns every node once. Applications can set any causation ID, so there may be cycles.
func (t *tree) depthFirst() []*Node {
	slices.SortStableFunc(t.all, func(a, b *Node) int { return a.At.Compare(b.At) })
	children := map[*Node][]*Node{}
	for _, n := range t.all {
		parent := cmp.Or(t.byID[n.CausationID], t.byID[n.origin])
		children[parent] = append(children[parent], n)
	}
	ordered, seen := []*Node{}, map[*Node]bool{}
	var visit func(nodes []*Node, parent string, depth int)
	visit = func(nodes []*Node, parent string, depth int) {
		for _, n := range nodes {
			if !seen[n] {
				seen[n], n.Parent, n.Depth = true, parent, depth
				ordered = append(ordered, n)
				visit(children[n], n.ID, depth+1)
			}
		}
	}
	visit(slices.Concat(children[nil], t.all), "", 0)
	return ordered
}
