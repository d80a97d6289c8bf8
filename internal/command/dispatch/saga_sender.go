package dispatch

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

// SagaSender sends the commands of sagas through the outbox and reads their replies from it. It implements
// sagamanager.Sender, is safe for concurrent use, and needs no closing. Create it with [ForSagas].
//
// A dispatcher checks the saga's rows before it runs such commands, with one query per batch. This gives further
// guarantees:
//   - A command whose step is over is refused with [commands.CodeSagaOver]. A command whose result the saga already has gets
//     that result again.
//   - An undo waits while the command that it undoes is running, even if their targets differ.
//   - Before the handler of an undo runs, the original command is cancelled under its idempotency key. A commit in
//     flight either wins or is rejected, and [commands.WasCarriedOut] reports which. If the cancellation cannot be stored, the
//     undo fails and the saga sends another.
//   - If the original command only appends, the handler of its undo runs once for each effect. After any other command,
//     it runs even if the store shows no effect, because there may be external ones.
//
// A command that is declared [bus.WithoutKey] cannot be cancelled, so its handler may continue in a frozen process
// after the undo.
type SagaSender struct {
	bus        *bus.Bus
	rows       delivery.Rows
	firstEpoch atomic.Pointer[uuid.UUID] // read at its first use
}

var (
	_ flow.CommandChecker  = (*SagaSender)(nil)
	_ flow.StoreIdentifier = (*SagaSender)(nil)
)

// ForSagas returns the sender for a saga manager. b encodes the commands, so register every type that the sagas send
// before creating the manager. The dispatcher may run in another process. Pass the result of a separate call of
// store.Outbox() as rows.
func ForSagas(b *bus.Bus, rows delivery.Rows) *SagaSender {
	return &SagaSender{bus: b, rows: rows}
}

// Schema returns the PostgreSQL schema of the store that receives the commands.
func (s *SagaSender) Schema() string { return s.rows.Schema() }

// Prepare encodes a command, and addresses it as [bus.To] does unless to is empty. The command inherits neither the
// deadline nor the metadata of ctx.
//
// Prepare returns the errors of [bus.Bus.Prepare]. It returns an [*eventstore.InvalidError] if the outbox would reject
// the command: the target is longer than 512 bytes or is not valid text, or the data exceeds 64 MiB.
func (s *SagaSender) Prepare(ctx context.Context, to string, payload any) (_ flow.Command, err error) {
	var c bus.Command
	if request, ok := payload.(flow.CallRequest); ok {
		c, err = s.prepareCall(ctx, request)
		payload = nil
	} else {
		c, err = s.bus.Prepare(context.WithoutCancel(ctx), payload, bus.To(to))
	}
	if err != nil {
		return flow.Command{}, err
	}
	if err := checkStorable(c); err != nil {
		return flow.Command{}, fmt.Errorf("commands: prepare %q: %w", c.Type, err)
	}
	callsOut := !inner.Of(s.bus).RouteInfo(c.Type).Pure
	return flow.Command{Type: c.Type, Target: c.Target, ContentType: c.ContentType, Data: c.Data, Payload: payload, CallsOut: callsOut}, nil
}

// Knows returns nil if the bus has a handler for the payload type, and a [*bus.UnknownCommandError] otherwise.
// The manager calls it for every command type that its definitions declare.
func (s *SagaSender) Knows(payload reflect.Type) error { return inner.Of(s.bus).Knows(payload) }

// Undeclared returns the wire names of the types that have a handler of their own and lack [bus.CallsOut], by Go type.
// The manager refuses the definitions that can send one.
func (s *SagaSender) Undeclared() map[reflect.Type]string {
	return inner.Of(s.bus).Undeclared()
}

// checkStorable returns the error that the outbox would return for c, without writing anything. The outbox validates a
// message like an event.
func checkStorable(c bus.Command) error {
	w := eventstore.To(eventstore.NewStreamID("outbox", "message"), eventstore.AnyVersion, eventstore.EventData{
		ID: c.ID, Type: c.Type, ContentType: c.ContentType, Data: c.Data,
	})
	w.PartitionKey = c.Target
	_, _, err := eventstore.Prepare(context.Background(), []eventstore.Write{w})
	var invalid *eventstore.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	renamed := *invalid
	if renamed.Field == "PartitionKey" {
		renamed.Field, renamed.Remedy = "Target", "address the command to a short text, for example to a hash of the long one"
	}
	renamed.Field = "Command." + strings.TrimPrefix(renamed.Field, "event.")
	renamed.Remedy = strings.ReplaceAll(renamed.Remedy, "the event", "the command")
	return &renamed
}

// sagaScope returns the scope of the idempotency keys of a saga's commands. The keys are the command IDs.
func sagaScope(saga string) string { return "saga:" + saga }

// sagaReplies returns the topic of a saga's replies. The topic's consumer has the same name, which is how the outbox
// cleaner recognizes that the topic needs no relay.
func sagaReplies(saga string) string { return registry.SagaReplies(saga) }

// Enqueue stores commands of one saga in the caller's transaction, with one round trip per 10,000 commands. meta[i] is
// the metadata of commands[i]. Enqueuing a command ID again never has a second effect in the store. Results are sent to
// the saga's reply topic.
//
// The errors are those of [commands.Schema.Enqueue].
func (s *SagaSender) Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []flow.Command) error {
	if len(meta) != len(commands) {
		return &eventstore.InvalidError{
			Field: "meta", Value: fmt.Sprint(len(meta)), Reason: fmt.Sprintf("is not as long as the %d commands", len(commands)),
			Remedy: "pass the metadata of each command",
		}
	}
	messages := make([]outbox.Message, len(commands))
	for i, c := range commands {
		m, err := wire.Encode(bus.Command{
			ID: c.ID, Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Scope: sagaScope(saga), Undoes: c.Undoes,
			ReplyTo: sagaReplies(saga), Metadata: meta[i],
		})
		if err != nil {
			return fmt.Errorf("commands: enqueue %q of saga %q: %w", c.Type, saga, err)
		}
		m.Metadata.Headers[wire.HeaderSaga] = saga
		wire.SetRetryHeader(m.Metadata.Headers, c.Retry)
		if c.UndoIf != "" {
			m.Metadata.Headers[wire.HeaderUndoIf] = string(c.UndoIf)
		}
		if c.Rerun {
			if err := s.discardResult(ctx, tx, saga, meta[i].Tenant, c); err != nil {
				return fmt.Errorf("commands: retry %q of saga %q: %w", c.Type, saga, err)
			}
			m.Metadata.Headers[commandadmin.HeaderRetried] = uuid.NewString()
		}
		messages[i] = m
	}
	if err := s.reopenReturned(ctx, tx, commands); err != nil {
		return fmt.Errorf("commands: enqueue for saga %q: %w", saga, err)
	}
	for part := range slices.Chunk(messages, maxEnqueued) {
		if err := outbox.Schema(s.rows.Schema()).Enqueue(tenancy.AsBatch(ctx), pgsql.AcceptBatch(ctx, tx), part...); err != nil {
			return fmt.Errorf("commands: enqueue for saga %q: %w", saga, err)
		}
	}
	return nil
}

// discardResult lets a command that has finished run again under its ID. It removes the expiry that the dispatcher stored
// when it gave up, and the operation.
func (s *SagaSender) discardResult(ctx context.Context, tx pgx.Tx, saga, tenant string, c flow.Command) error {
	scopes := []string{sagaScope(saga), tenancy.Scope(tenant, sagaScope(saga))} // without tenants, and with them
	if err := (commandadmin.Admin{DB: tx, Schema: s.Schema()}).RemoveExpiry(ctx, c.ID, scopes); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`DELETE FROM {schema}.operations WHERE id = $1::uuid`, s.Schema()), c.ID.String())
	return err
}

// maxEnqueued is the number of messages that the outbox accepts in one call.
const maxEnqueued = 10_000

// Replies returns a source that reads a saga's replies from the beginning, and a function that decodes its messages.
// The source needs no relay or broker, although a running relay publishes the topic too.
func (s *SagaSender) Replies(saga string) (consumer.Source, func(eventstore.RecordedEvent) (flow.Reply, error), error) {
	source, err := delivery.NewDirect(s.rows, delivery.SubscriptionConfig{Topic: sagaReplies(saga), Group: registry.SagaConsumer(saga)})
	if err != nil {
		return nil, nil, fmt.Errorf("commands: replies of saga %q: %w", saga, err)
	}
	return source, flowReply, nil
}

func flowReply(e eventstore.RecordedEvent) (flow.Reply, error) {
	id, r, err := wire.DecodeReply[commands.Reply](e)
	if err != nil {
		return flow.Reply{}, err
	}
	state, ok := flowStates[r.State]
	if !ok {
		return flow.Reply{}, fmt.Errorf("commands: decode reply %s: its state %s is not a final state: let only dispatchers publish on the topic", e.ID, r.State)
	}
	reply := flow.Reply{Command: id, State: state, Code: r.Code, Reason: r.Reason, At: e.RecordedAt, Attempts: wire.AttemptsOf(e)}
	reply.Failures = wire.FailuresOf(e)
	reply.Effect = refusals.Effect(e.Metadata.Headers[wire.HeaderEffect])
	if r.ContentType != eventstore.Msgpack.ContentType() { // only calls and declared results have it, and a saga reads no others
		return reply, nil
	}
	reply.Result, reply.ContentType = string(r.Result), r.ContentType
	return reply, personal.CheckOwner(r.Result, id)
}

var flowStates = map[bus.OperationState]flow.ReplyState{
	bus.OperationDone: flow.ReplyDone, bus.OperationRefused: flow.ReplyRefused, bus.OperationExpired: flow.ReplyExpired,
	bus.OperationFailed: flow.ReplyFailed,
}
