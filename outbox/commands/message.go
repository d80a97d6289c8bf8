package commands

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox"
)

// Topic is the outbox topic that carries commands.
const Topic = "commands"

// These message headers carry the fields of a command other than its payload. Their prefix is reserved: a command whose
// metadata uses it is rejected, so that metadata cannot forge a field.
const (
	headerPrefix   = "daybook-command-"
	headerKey      = headerPrefix + "key"
	headerScope    = headerPrefix + "scope"
	headerExpected = headerPrefix + "expected"
	headerDeadline = headerPrefix + "deadline"
	headerClass    = headerPrefix + "class"
	headerReplyTo  = headerPrefix + "reply-to"
	headerUndoes   = headerPrefix + "undoes"
	headerSaga     = headerPrefix + "saga" // the saga that sent the command
)

// Values of headerExpected, other than version numbers.
const expectExists, expectAny = "exists", "any"

// assignIdentity returns c with the metadata of ctx, its scope and its permanent ID.
func assignIdentity(ctx context.Context, c bus.Command) (bus.Command, error) {
	c.Metadata = c.Metadata.Merge(eventstore.MetadataFrom(ctx))
	c.Scope = scopeOf(c)
	if hasCallerKey(c) {
		c.ID = OperationID(c.Scope, c.Key)
	}
	if c.ID == uuid.Nil {
		id, err := uuid.NewV7()
		if err != nil {
			return c, fmt.Errorf("generate an ID: %w", err)
		}
		c.ID = id
	}
	return c, nil
}

// encodeCommand validates c and returns its outbox message. A command without a target uses its ID as the partition
// key, so it is not ordered with any other command.
func encodeCommand(c bus.Command) (outbox.Message, error) {
	if err := validateCommand(c); err != nil {
		return outbox.Message{}, err
	}
	headers := make(map[string]string, len(c.Metadata.Headers)+6)
	maps.Copy(headers, c.Metadata.Headers)
	set := func(name, value string) {
		if value != "" {
			headers[name] = value
		}
	}
	set(headerKey, c.Key)
	set(headerScope, c.Scope)
	set(headerReplyTo, c.ReplyTo)
	if c.Expected != nil {
		headers[headerExpected] = formatExpected(*c.Expected)
	}
	if c.Undoes != uuid.Nil {
		headers[headerUndoes] = c.Undoes.String()
	}
	if !c.Deadline.IsZero() {
		headers[headerDeadline] = c.Deadline.UTC().Format(time.RFC3339Nano)
	}
	if c.Class != admission.Normal {
		headers[headerClass] = c.Class.String()
	}
	metadata := c.Metadata
	metadata.Headers = headers
	return outbox.Message{
		Topic: Topic, Key: cmp.Or(c.Target, c.ID.String()), ID: c.ID, Type: c.Type, ContentType: c.ContentType, Data: c.Data, Metadata: metadata,
	}, nil
}

// validateCommand rejects a command that could not be executed later, while the sender can still get the error. The
// outbox validates the remaining fields.
func validateCommand(c bus.Command) error {
	if err := (eventstore.Claim{Scope: c.Scope, Key: keyOf(c)}).Validate(); err != nil {
		return err
	}
	if c.Payload != nil && len(c.Data) == 0 {
		return &eventstore.InvalidError{
			Field: "Command.Data", Reason: "is empty, although there is a payload", Remedy: "make the command with Bus.Prepare, which encodes it",
		}
	}
	if c.ReplyTo != "" {
		if err := (eventstore.Route{Topic: c.ReplyTo}).Validate(); err != nil {
			return fmt.Errorf("ReplyTo: %w", err)
		}
	}
	if c.ReplyTo == Topic {
		return &eventstore.InvalidError{
			Field: "Command.ReplyTo", Value: c.ReplyTo, Reason: "is the topic of commands", Remedy: "name a topic for replies",
		}
	}
	if year := c.Deadline.UTC().Year(); year < 1 || year > 9999 {
		return &eventstore.InvalidError{
			Field: "Command.Deadline", Value: c.Deadline.String(), Reason: "has a year beyond 9999", Remedy: "leave out a deadline that never comes",
		}
	}
	for name := range c.Metadata.Headers {
		if strings.HasPrefix(name, headerPrefix) {
			return &eventstore.InvalidError{
				Field: "Command.Metadata.Headers", Value: name, Reason: "has a prefix that package commands reserves", Remedy: "choose another name",
			}
		}
	}
	if _, ok := parseClass(c.Class.String()); !ok {
		return &eventstore.InvalidError{
			Field: "Command.Class", Value: c.Class.String(), Reason: "is not known", Remedy: "use a class of package admission",
		}
	}
	return nil
}

func formatExpected(e eventstore.ExpectedVersion) string {
	switch v, exact := e.Exact(); {
	case exact:
		return strconv.FormatInt(int64(v), 10)
	case e == eventstore.StreamExists:
		return expectExists
	}
	return expectAny
}

func parseClass(text string) (admission.Class, bool) {
	for _, class := range [...]admission.Class{admission.Normal, admission.Critical, admission.Bulk, admission.Operator} {
		if class.String() == text {
			return class, true
		}
	}
	return 0, false
}

// decodeCommand reverses [encodeCommand]. Even with an error, it returns the fields that it could read, so that the
// failure can be stored and the sender can get a reply.
func decodeCommand(e eventstore.RecordedEvent) (bus.Command, error) {
	c := bus.Command{
		ID: e.ID, Type: e.Type, Data: e.Data, ContentType: e.ContentType, Target: e.PartitionKey, Metadata: e.Metadata,
	}
	if c.Target == c.ID.String() {
		c.Target = ""
	}
	headers := e.Metadata.Headers
	c.Metadata.Headers = make(map[string]string, len(headers))
	maps.Copy(c.Metadata.Headers, headers)
	maps.DeleteFunc(c.Metadata.Headers, func(name, _ string) bool { return strings.HasPrefix(name, headerPrefix) })
	c.Key, c.Scope, c.ReplyTo = headers[headerKey], headers[headerScope], headers[headerReplyTo]
	firstErr := personal.CheckOwner(e.Data, e.ID)
	reject := func(name, reason string) {
		if firstErr == nil {
			firstErr = &eventstore.InvalidError{
				Field: "header " + name, Value: headers[name], Reason: reason, Remedy: "send commands with this package",
			}
		}
	}
	if text := headers[headerExpected]; text != "" {
		expected := eventstore.AnyVersion
		switch v, err := strconv.ParseInt(text, 10, 64); {
		case err == nil && v >= 0:
			expected = eventstore.Exactly(eventstore.Version(v))
		case text == expectExists:
			expected = eventstore.StreamExists
		case text != expectAny:
			reject(headerExpected, "is not a version")
		}
		c.Expected = &expected
	}
	var err error
	if text := headers[headerUndoes]; text != "" {
		if c.Undoes, err = uuid.Parse(text); err != nil {
			reject(headerUndoes, "is not a UUID")
		}
	}
	if text := headers[headerDeadline]; text != "" {
		if c.Deadline, err = time.Parse(time.RFC3339Nano, text); err != nil {
			reject(headerDeadline, "is not an RFC 3339 time")
		}
	}
	if text := headers[headerClass]; text != "" {
		var ok bool
		if c.Class, ok = parseClass(text); !ok {
			reject(headerClass, "is not an admission class")
		}
	}
	if c.ReplyTo != "" && (eventstore.Route{Topic: c.ReplyTo}).Validate() != nil || c.ReplyTo == Topic {
		reject(headerReplyTo, "is not a valid reply topic")
		c.ReplyTo = ""
	}
	if e.Version > 0 {
		firstErr = &eventstore.InvalidError{
			Field: "topic", Value: Topic, Reason: "carries an event of stream " + e.Stream.String(), Remedy: "remove the route to this topic",
		}
	}
	return c, firstErr
}

// ReplyType is the message type of a [Reply].
const ReplyType = "daybook.command.reply"

// Reply is the result of a command, sent as a message to the topic in Command.ReplyTo. Read it with [DecodeReply].
//
// The message's ID is [ReplyID], its CausationID is the command's ID, and its key is the command's target. The outbox
// stores one reply per command, but a broker may deliver it more than once. If an operator retries a failed command, a
// further reply follows with a different ID.
type Reply struct {
	// State is done, refused, expired or failed.
	State bus.OperationState
	// Code and Reason explain a refusal or failure. See [CodeUnknownType] and the constants that follow it.
	Code, Reason string
	// Result is the handler's result, encoded as ContentType.
	Result      []byte
	ContentType string
	// Stream is the ID of the stream that the command addressed, and Version is its version after the command. Token is
	// a consistency token in text form; a read that waits for it sees the command's events.
	Stream  string
	Version eventstore.Version
	Token   string
}

// ReplyID returns the ID of the message that carries a command's reply.
func ReplyID(command uuid.UUID) uuid.UUID { return uuid.NewSHA1(command, []byte("reply")) }

// DecodeReply decodes a message from a reply topic. It returns the ID of the command and its reply.
func DecodeReply(e eventstore.RecordedEvent) (command uuid.UUID, r Reply, err error) {
	if command, r, err = decodeReply(e); err == nil {
		r.Result, err = revealResult(command, r.ContentType, r.Result)
	}
	return command, r, err
}

// decodeReply is DecodeReply without decrypting the result.
func decodeReply(e eventstore.RecordedEvent) (command uuid.UUID, r Reply, err error) {
	if e.Type != ReplyType {
		return command, r, fmt.Errorf("commands: decode reply: type %q is not a reply: let only dispatchers publish on the topic", e.Type)
	}
	if command, err = uuid.Parse(e.Metadata.CausationID); err != nil {
		return command, r, fmt.Errorf("commands: decode reply %s: the causation ID is not a command ID: %w", e.ID, err)
	}
	if err := eventstore.Msgpack.Unmarshal(e.Data, &r); err != nil {
		return command, r, fmt.Errorf("commands: decode reply %s: %w", e.ID, err)
	}
	return command, r, nil
}

func encodeReply(e *entry) (outbox.Message, error) {
	res, c := e.result, e.command
	data, err := eventstore.Msgpack.Marshal(Reply{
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
	return outbox.Message{
		Topic: c.ReplyTo, Key: cmp.Or(c.Target, c.ID.String()), ID: id, Type: ReplyType, ContentType: eventstore.Msgpack.ContentType(), Data: data,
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
// The reply to a command that failed under a step's policy also has headerAttempts.
func replyHeaders(e *entry) (headers map[string]string) {
	if e.policy.Attempts != 0 && e.result.state == bus.OperationFailed {
		headers = map[string]string{headerAttempts: strconv.Itoa(max(e.retry.failures, 1))}
	}
	sent, names := e.command.Metadata.Headers, []string{instrument.HeaderBaggage}
	if sent[eventstore.HeaderTraceparent] != "" && !(instrument.Cause{Age: time.Since(e.event.RecordedAt)}).Stale() {
		names = append(names, eventstore.HeaderTraceparent, eventstore.HeaderTracestate)
	}
	for _, name := range names {
		if sent[name] == "" {
			continue
		}
		if headers == nil {
			headers = map[string]string{}
		}
		headers[name] = sent[name]
	}
	return headers
}
