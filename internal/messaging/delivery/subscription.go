package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

const (
	defaultBuffer  = 1000
	maxBuffer      = 1_000_000
	defaultSilence = time.Second
)

// SubscriptionConfig adds what App and tests set to the settings of applications.
type SubscriptionConfig struct {
	outbox.SubscriptionConfig
	// CatchUp, usually store.Log(), is the source from which a consumer reads when it is far behind, even after its
	// group was declared lost. It also lets a consumer switch between the log and the topic. If it is nil, consumers
	// catch up from the outbox.
	//
	// Set it only if the route selects every event that the consumers read, unchanged.
	CatchUp consumer.Source
	// Unrouted reports whether such an event in (after, through] has no message. Consumers then read that range from
	// CatchUp, which must be set too. If Unrouted is nil, every process that appends must have the route.
	// db is the pool that [Subscription.Begin] has received.
	Unrouted func(ctx context.Context, db *pgxpool.Pool, after, through int64) (bool, error)
}

// Subscription feeds consumers from a topic of any Watermill subscriber. Pass it to a projection runner in place of
// store.Log().
//
// It delivers every message of the topic once, in order per partition key, even if the broker loses, duplicates or
// reorders messages. Each message names its predecessor, and the subscription reads missing messages from the outbox.
// Partitions without messages advance with the relay's checkpoint, which it reads from the store.
//
// It subscribes at the broker only while a consumer is running, so that standby processes take no messages. A message
// is acknowledged as soon as it is buffered, because the outbox can replace it. The consumers of one process share the
// buffer. A slow consumer does not delay the others, but reads the messages it missed from the outbox.
//
// Give each process its own consumer group, queue or durable name at the broker. If processes share one, each finds the
// messages that went to the others in the outbox, after [SubscriptionConfig.Silence].
//
// Consumers trust the messages on the topic, so allow only the relay to publish there.
//
// A Subscription is safe for concurrent use.
type Subscription struct {
	rows       Rows
	subscriber message.Subscriber
	cfg        SubscriptionConfig
	log        *slog.Logger
	status     subscribe.Status
	failures   report.Tracker
	routed     chan routedRange // holds one value, except during a check

	mu        sync.Mutex
	followers map[*reader[item]]*demand.Pace
	receiver  *receiver
	state     eventstore.Health
	counts    counts
	pool      *pgxpool.Pool // from Begin, for the relay's progress and the search for unrouted events
}

var (
	_ consumer.Stream          = (*Subscription)(nil)
	_ consumer.Beginner        = (*Subscription)(nil)
	_ consumer.CatchUpSource   = (*Subscription)(nil)
	_ consumer.ResumableSource = (*Subscription)(nil)
	_ lease.ReportedSource     = (*Subscription)(nil)
)

type counts struct{ received, duplicates, gapMessages, overruns, refused, silenceTimeouts atomic.Int64 }

// NewSubscription returns a subscription to cfg.Topic. rows is usually store.Outbox(). It validates its arguments and
// reports all problems together, without accessing the database or the broker. The caller closes the subscriber.
func NewSubscription(rows Rows, subscriber message.Subscriber, cfg SubscriptionConfig) (*Subscription, error) {
	s, err := newSubscription(rows, cfg)
	if subscriber == nil {
		err = errors.Join(err, errors.New("outbox: new subscription: subscriber is nil: pass a Watermill subscriber"))
	}
	if err != nil {
		return nil, err
	}
	s.subscriber = subscriber
	return s, nil
}

func newSubscription(rows Rows, cfg SubscriptionConfig) (*Subscription, error) {
	f := &service.ConfigErrors{Prefix: "outbox: new subscription: "}
	err := eventstore.Route{Topic: cfg.Topic}.Validate()
	f.Require(err == nil, "%w", err)
	subscribe.CheckName(f, "SubscriptionConfig.Group", cfg.Group)
	f.Require(cfg.StartAt == outbox.AtBeginning || cfg.StartAt == outbox.AtHead, "SubscriptionConfig.StartAt: %d: use AtBeginning or AtHead", cfg.StartAt)
	service.InRange(f, "SubscriptionConfig.Buffer", cfg.Buffer, 1, maxBuffer, defaultBuffer)
	service.NonNegative(f, "SubscriptionConfig.Silence", cfg.Silence, defaultSilence)
	if err := f.Err(); err != nil {
		return nil, err
	}
	cfg.Buffer = cmp.Or(cfg.Buffer, defaultBuffer)
	cfg.Silence = cmp.Or(cfg.Silence, defaultSilence)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s := &Subscription{rows: rows, cfg: cfg, log: cfg.Logger.With("topic", cfg.Topic, "group", cfg.Group)}
	s.followers, s.routed = map[*reader[item]]*demand.Pace{}, make(chan routedRange, 1)
	s.routed <- routedRange{}
	s.status.OnChange = func(failure error) {
		s.failures.Observe(time.Time{}, failure, report.BrokerUnreachable)
		if failure != nil {
			s.setState(false, "waiting", failure.Error())
		} else {
			s.setState(true, "following", "")
		}
	}
	component := fmt.Sprintf("subscription %s of %s", cfg.Group, cfg.Topic)
	s.state = eventstore.Health{Component: component, Ready: true, State: "standby", Reason: "no consumer is running", Since: time.Now()}
	return s, nil
}

// Carries describes the messages that the subscription delivers, as "topic NAME". It returns "" if the topic carries
// the whole log. Runners call it.
func (s *Subscription) Carries() string {
	if s.cfg.CatchUp != nil {
		return ""
	}
	return registry.TopicSource(s.cfg.Topic)
}

// CanResume lets a consumer go on that has read this topic without [SubscriptionConfig.CatchUp].
func (s *Subscription) CanResume(stored string) bool {
	return stored == registry.TopicSource(s.cfg.Topic)
}

// CatchesUpFrom returns [SubscriptionConfig.CatchUp].
func (s *Subscription) CatchesUpFrom() consumer.Source { return s.cfg.CatchUp }

// StartsAt returns [SubscriptionConfig.StartAt].
func (s *Subscription) StartsAt() outbox.Start { return s.cfg.StartAt }

// Schema returns the PostgreSQL schema of the store.
func (s *Subscription) Schema() string { return s.rows.Schema() }

// ReadPage reads a page of the topic without the broker: from [SubscriptionConfig.CatchUp] if that is set, and
// otherwise from the outbox. It returns a [*outbox.LostError] if cleanup has removed messages after the given position.
func (s *Subscription) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	if s.cfg.CatchUp != nil {
		return s.cfg.CatchUp.ReadPage(ctx, after, f, limit)
	}
	page, err := s.rows.ReadPage(ctx, protocol.OutboxQuery{
		Topic: s.cfg.Topic, Partition: protocol.AllPartitions, After: after, Limit: limit, PageBytes: f.PageBytes,
	})
	switch {
	case err != nil:
		return protocol.Page{}, err
	case page.Cleaned.After(after):
		return protocol.Page{}, consumer.Stop(s.lostError(after, page.Cleaned))
	}
	return protocol.Page{Events: filterEvents(page.Messages, f), Through: page.Through}, nil
}

// Wait blocks until there may be messages after a position, or until ctx ends.
func (s *Subscription) Wait(ctx context.Context, after eventstore.Position) error {
	if s.cfg.CatchUp != nil {
		return s.cfg.CatchUp.Wait(ctx, after)
	}
	return s.rows.Wait(ctx, after)
}

// Stats returns the subscription's counters.
func (s *Subscription) Stats() outbox.Stats {
	c := &s.counts
	return outbox.Stats{
		Received: c.received.Load(), Repeated: c.duplicates.Load(), Filled: c.gapMessages.Load(),
		Overruns: c.overruns.Load(), Refused: c.refused.Load(), Silences: c.silenceTimeouts.Load(),
	}
}

// Health reports the state of the subscription in this process. It is not ready while the broker is unavailable or
// refuses it. Its consumers then continue by polling the store.
func (s *Subscription) Health(context.Context) eventstore.Health {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// Report returns the subscription's entry in the report of its process.
func (s *Subscription) Report() report.Worker {
	return s.failures.Fill(report.Worker{Kind: report.Subscription, Name: s.cfg.Topic, State: s.Health(context.Background()).State})
}

func (s *Subscription) setState(ready bool, state, reason string) {
	s.mu.Lock()
	changed := s.state.State != state
	if changed {
		s.state.Since = time.Now()
	}
	s.state.Ready, s.state.State, s.state.Reason = ready, state, reason
	s.mu.Unlock()
	if !changed {
		return
	}
	level := slog.LevelInfo
	if !ready {
		level = slog.LevelWarn
	}
	s.log.Log(context.Background(), level, "subscription "+state, "reason", reason)
}

// Begin registers a consumer, so that cleanup retains its messages, and returns the position at which it starts if it
// is new. Runners call it.
func (s *Subscription) Begin(ctx context.Context, db *pgxpool.Pool, ref consumer.Ref) (eventstore.Position, error) {
	var head eventstore.Position
	if s.cfg.StartAt == outbox.AtHead && !consumer.StartOf(ctx).Fixed {
		var err error
		if head, err = s.headStart(ctx, db, ref); err != nil {
			return head, err
		}
	}
	var start int64
	err := pgsql.ReadCommitted(db).QueryRow(ctx, pgsql.Expand(registerSQL, ref.Store), s.cfg.Topic, s.cfg.Group, ref.Name, ref.Version,
		head.Ordinal(), s.cfg.CatchUp != nil).Scan(&start)
	if err != nil {
		return head, fmt.Errorf("outbox: register %s with group %q of topic %q: %w", ref, s.cfg.Group, s.cfg.Topic, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pool = db
	return eventstore.PositionAt(start), nil
}

// headStart returns the start position of a consumer with [outbox.AtHead]. That is the safe head, with three exceptions:
//
//   - A consumer that has run before keeps its stored start position.
//   - A rebuild, which has a negative version, starts where the original version did.
//   - A new version of a handler projection starts at the active version's checkpoint, if the messages after it are
//     still available.
func (s *Subscription) headStart(ctx context.Context, db *pgxpool.Pool, ref consumer.Ref) (eventstore.Position, error) {
	head, err := s.rows.SafeHead(ctx)
	if err != nil {
		return head, err
	}
	var start int64
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT CASE WHEN $3::int < 0 OR (SELECT g.furthest FROM (`+registry.SummarySQL("$2", "$3")+`) g) > 0
            THEN coalesce((SELECT min(start_position) FROM {schema}.subscribers WHERE topic = $1 AND consumer = $2 AND version = `+registry.NumberSQL("$3")+`), 0)
            WHEN $5::bigint = 0 THEN $6::bigint
            WHEN $4 OR $5::bigint >= `+eventlog.TopicCleanedSQL("$1")+` THEN $5
            ELSE $6::bigint END`, ref.Store), s.cfg.Topic, ref.Name, ref.Version, s.cfg.CatchUp != nil, consumer.StartOf(ctx).Ceiling, head.Ordinal()).Scan(&start)
	return eventstore.PositionAt(start), err
}

// Follow returns a feed of the topic for one consumer. Runners call it.
func (s *Subscription) Follow(ctx context.Context, f consumer.Follower) (consumer.Feed, error) {
	return s.follow(ctx, f), nil
}

// filterEvents returns the messages that match f, as events. A message without a stream matches no category.
func filterEvents(messages []eventstore.OutboxMessage, f eventstore.Filter) []eventstore.RecordedEvent {
	var events []eventstore.RecordedEvent
	for i := range messages {
		if matchesFilter(&messages[i].RecordedEvent, f) {
			events = append(events, messages[i].RecordedEvent)
		}
	}
	return events
}

func matchesFilter(e *eventstore.RecordedEvent, f eventstore.Filter) bool {
	return upcast.Selects(f.Types, e.Type, e.Metadata.Headers) &&
		(len(f.Categories) == 0 || slices.Contains(f.Categories, e.Stream.Category))
}

// registerSQL records a subscriber and returns the start position of its first registration. If cleanup has removed the
// subscriber's next messages and it cannot read them from the log, its state is 'lost'. Cleanup does not wait for such
// a subscriber.
var registerSQL = `
INSERT INTO {schema}.subscribers AS s (topic, group_name, consumer, version, start_position, state)
SELECT $1, $2, $3::text, $4::int, $5::bigint, CASE WHEN $6::boolean OR greatest(f.floor, $5::bigint) >= f.cleaned THEN 'following' ELSE 'lost' END
  FROM (SELECT coalesce(` + registry.CheckpointSQL("$3::text", "$4::int") + `, 0) AS floor,
               ` + eventlog.TopicCleanedSQL("$1") + ` AS cleaned) f
ON CONFLICT (topic, group_name, consumer, version) DO UPDATE
   SET state = CASE WHEN $6::boolean OR greatest(coalesce(` + registry.CheckpointSQL("$3::text", "$4::int") + `, 0), s.start_position)
                         >= ` + eventlog.TopicCleanedSQL("$1") + `
                    THEN 'following' ELSE 'lost' END,
       since = CASE WHEN s.state = excluded.state THEN s.since ELSE clock_timestamp() END
RETURNING start_position`
