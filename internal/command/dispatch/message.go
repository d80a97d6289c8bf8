package dispatch

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

// ReplyID returns the ID of the message that carries a command's reply.
func ReplyID(command uuid.UUID) uuid.UUID { return uuid.NewSHA1(command, []byte("reply")) }

func encodeReply(e *entry) (outbox.Message, error) {
	res, c := e.result, e.command
	data, err := eventstore.Msgpack.Marshal(commands.Reply{
		State: res.state, Code: res.code, Reason: res.reason, Result: res.value, ContentType: res.contentType, Stream: textOf(res.stream), Version: res.version,
		Token: textOf(res.token),
	})
	if err != nil {
		return outbox.Message{}, fmt.Errorf("commands: encode the reply to %s: %w", c.ID, err)
	}
	id := ReplyID(c.ID)
	if retry := e.event.Metadata.Headers[commandadmin.HeaderRetried]; retry != "" { // receivers may drop a repeated ID
		id = uuid.NewSHA1(id, []byte(retry))
	}
	key := cmp.Or(c.Target, c.ID.String())
	if e.late {
		id = uuid.NewSHA1(id, []byte("late "+res.state))
	}
	if e.late && e.fromSaga { // the reply that reported the failure may be a dead letter, which blocks its key
		key = id.String()
	}
	return outbox.Message{
		Topic: c.ReplyTo, Key: key, ID: id, Type: wire.ReplyType, ContentType: eventstore.Msgpack.ContentType(), Data: data,
		Metadata: eventstore.Metadata{
			Tenant: c.Metadata.Tenant, Actor: c.Metadata.Actor, CorrelationID: cmp.Or(c.Metadata.CorrelationID, c.ID.String()), CausationID: c.ID.String(),
			Headers: replyHeaders(e),
		},
	}, nil
}

// textOf returns the text of a stream ID or token, which is empty for the zero value.
func textOf(v interface {
	fmt.Stringer
	IsZero() bool
}) string {
	if v.IsZero() {
		return ""
	}
	return v.String()
}

// replyHeaders returns the trace context and baggage that a reply inherits from its command. A stale trace context is
// dropped, because the reply's own time would make it look recent.
// The reply to a saga's command also counts its attempts.
func replyHeaders(e *entry) (headers map[string]string) {
	set := func(name, value string) {
		if headers == nil {
			headers = map[string]string{}
		}
		headers[name] = value
	}
	if e.policy.Attempts != 0 && e.result.state == bus.OperationFailed {
		set(wire.HeaderAttempts, strconv.Itoa(max(e.retry.failures, 1)))
	}
	if e.fromSaga && !e.late && e.retry.failures > 0 { // a late reply follows one that has counted them
		set(wire.HeaderFailures, strconv.Itoa(e.retry.failures))
	}
	if e.fromSaga && e.result.effect != refusals.NoEffect {
		set(wire.HeaderEffect, string(e.result.effect))
	}
	sent, names := e.command.Metadata.Headers, []string{instrument.HeaderBaggage}
	if sent[eventstore.HeaderTraceparent] != "" && !(instrument.Cause{Age: time.Since(e.event.RecordedAt)}).Stale() {
		names = append(names, eventstore.HeaderTraceparent, eventstore.HeaderTracestate)
	}
	for _, name := range names {
		if sent[name] != "" {
			set(name, sent[name])
		}
	}
	return headers
}
