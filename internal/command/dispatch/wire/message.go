// Package wire encodes commands as outbox messages, and derives their identities and idempotency keys.
package wire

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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox"
)

// Topic is the outbox topic that carries commands.
const Topic = "commands"

// These message headers carry the fields of a command other than its payload. Their prefix is reserved: a command whose
// metadata uses it is rejected, so that metadata cannot forge a field.
const (
	headerPrefix   = "daybook-command-"
	HeaderKey      = headerPrefix + "key"
	HeaderScope    = headerPrefix + "scope"
	HeaderExpected = headerPrefix + "expected"
	HeaderDeadline = headerPrefix + "deadline"
	HeaderClass    = headerPrefix + "class"
	HeaderReplyTo  = headerPrefix + "reply-to"
	HeaderUndoes   = headerPrefix + "undoes"
	HeaderSaga     = headerPrefix + "saga" // the saga that sent the command
)

// Values of HeaderExpected, other than version numbers.
const expectExists, expectAny = "exists", "any"

// AssignIdentity returns c with the metadata of ctx, its scope and its permanent ID.
func AssignIdentity(ctx context.Context, c bus.Command) (bus.Command, error) {
	c.Metadata = c.Metadata.Merge(eventstore.MetadataFrom(ctx))
	c.Scope = ScopeOf(c)
	if HasCallerKey(c) {
		c.ID = keydetail.OperationID(c.Scope, c.Key)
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

// InTenant gives c, which has its identity, the ID under which a store with tenants holds it. Its key stays the same.
func InTenant(ctx context.Context, c bus.Command) (bus.Command, error) {
	if sender := tenancy.From(ctx); sender != "" && sender != c.Metadata.Tenant {
		return c, tenancy.Mismatch(c.Metadata.Tenant, sender)
	}
	c.Key = KeyOf(c)
	c.ID = tenancy.CommandID(c.Metadata.Tenant, c.ID)
	return c, nil
}

// SenderID returns the ID that the sender gave to a stored command of tenant.
func SenderID(tenant string, c bus.Command) uuid.UUID {
	if id, err := uuid.Parse(c.Key); tenant != "" && err == nil && tenancy.CommandID(tenant, id) == c.ID {
		return id
	}
	return c.ID
}

// Encode validates c and returns its outbox message. A command without a target uses its ID as the partition
// key, so it is not ordered with any other command.
func Encode(c bus.Command) (outbox.Message, error) {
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
	set(HeaderKey, c.Key)
	set(HeaderScope, c.Scope)
	set(HeaderReplyTo, c.ReplyTo)
	if c.Expected != nil {
		headers[HeaderExpected] = formatExpected(*c.Expected)
	}
	if c.Undoes != uuid.Nil {
		headers[HeaderUndoes] = c.Undoes.String()
	}
	if !c.Deadline.IsZero() {
		headers[HeaderDeadline] = c.Deadline.UTC().Format(time.RFC3339Nano)
	}
	if c.Class != admission.Normal {
		headers[HeaderClass] = c.Class.String()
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
	if err := (eventstore.Claim{Scope: c.Scope, Key: KeyOf(c)}).Validate(); err != nil {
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

// Decode reverses [Encode]. Even with an error, it returns the fields that it could read, so that the
// failure can be stored and the sender can get a reply.
func Decode(e eventstore.RecordedEvent) (bus.Command, error) {
	c := bus.Command{
		ID: e.ID, Type: e.Type, Data: e.Data, ContentType: e.ContentType, Metadata: e.Metadata,
		Target: tenancy.TrimKey(tenancy.Of(&e.EventData), e.PartitionKey),
	}
	if c.Target == c.ID.String() {
		c.Target = ""
	}
	headers := e.Metadata.Headers
	c.Metadata.Headers = make(map[string]string, len(headers))
	maps.Copy(c.Metadata.Headers, headers)
	maps.DeleteFunc(c.Metadata.Headers, func(name, _ string) bool { return strings.HasPrefix(name, headerPrefix) })
	c.Key, c.Scope, c.ReplyTo = headers[HeaderKey], headers[HeaderScope], headers[HeaderReplyTo]
	firstErr := personal.CheckOwner(e.Data, e.ID)
	reject := func(name, reason string) {
		if firstErr == nil {
			firstErr = &eventstore.InvalidError{
				Field: "header " + name, Value: headers[name], Reason: reason, Remedy: "send commands with this package",
			}
		}
	}
	if text := headers[HeaderExpected]; text != "" {
		expected := eventstore.AnyVersion
		switch v, err := strconv.ParseInt(text, 10, 64); {
		case err == nil && v >= 0:
			expected = eventstore.Exactly(eventstore.Version(v))
		case text == expectExists:
			expected = eventstore.StreamExists
		case text != expectAny:
			reject(HeaderExpected, "is not a version")
		}
		c.Expected = &expected
	}
	var err error
	if text := headers[HeaderUndoes]; text != "" {
		if c.Undoes, err = uuid.Parse(text); err != nil {
			reject(HeaderUndoes, "is not a UUID")
		}
	}
	if text := headers[HeaderDeadline]; text != "" {
		if c.Deadline, err = time.Parse(time.RFC3339Nano, text); err != nil {
			reject(HeaderDeadline, "is not an RFC 3339 time")
		}
	}
	if text := headers[HeaderClass]; text != "" {
		var ok bool
		if c.Class, ok = parseClass(text); !ok {
			reject(HeaderClass, "is not an admission class")
		}
	}
	if c.ReplyTo != "" && (eventstore.Route{Topic: c.ReplyTo}).Validate() != nil || c.ReplyTo == Topic {
		reject(HeaderReplyTo, "is not a valid reply topic")
		c.ReplyTo = ""
	}
	if e.Version > 0 {
		firstErr = &eventstore.InvalidError{
			Field: "topic", Value: Topic, Reason: "carries an event of stream " + e.Stream.String(), Remedy: "remove the route to this topic",
		}
	}
	return c, firstErr
}
