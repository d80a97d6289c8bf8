package mover

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"maps"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// translation replaces the values in a batch of rows that have a meaning only in the source.
type translation struct {
	sealed []*[]byte                   // values that may be encrypted with the source's keys
	events []*eventstore.RecordedEvent // copies of events, with their places in the source's log
	// finish has the steps that put the new values back into those that contain them.
	finish []func() error
}

// translate gives rows the target's keys and positions.
func (c *copier) translate(ctx context.Context, rows []row) error {
	var t translation
	for _, r := range rows {
		if err := t.add(r); err != nil {
			return err
		}
	}
	return c.apply(ctx, &t)
}

func (c *copier) apply(ctx context.Context, t *translation) error {
	if err := c.keys.Reseal(ctx, c.to.Pool, c.to.Schema, c.to.Tenant, t.sealed...); err != nil {
		return err
	} else if err := c.to.locate(ctx, t.events); err != nil {
		return err
	}
	for _, finish := range t.finish {
		if err := finish(); err != nil {
			return err
		}
	}
	return nil
}

func (t *translation) add(r row) error {
	var data *[]byte
	for _, column := range [...]string{"request", "result", "data"} {
		if data = r.bytes(column); data != nil {
			t.sealed = append(t.sealed, data)
		}
	}
	switch {
	case r.Table == "sagas" && r.text("kind") == "after":
		var delayed struct{ Data []byte }
		t.addNested(data, &delayed, &delayed.Data)
	case r.Table == "sagas":
		t.addEarlyAnswers(r.bytes("progress"))
	case r.Table == "saga_inputs":
		t.addInput(r)
	case strings.HasSuffix(r.Table, "commands") && strings.HasPrefix(r.text("type"), "saga."): // that of a CallOn holds an event
		var called struct{ Event struct{ Data []byte } }
		t.addNested(data, &called, &called.Event.Data)
	}
	if r.Table == "commands" {
		return markQueuedAgain(r.bytes("headers"))
	}
	return nil
}

// addMessage adds the payload of a message. A reply has the result of its command inside.
func (t *translation) addMessage(m *eventstore.RecordedEvent) {
	t.sealed = append(t.sealed, &m.Data)
	if m.Type == "daybook.command.reply" {
		var reply struct{ Result []byte }
		t.addNested(&m.Data, &reply, &reply.Result)
	}
}

// addNested adds an envelope inside a value in MessagePack. Decoding the value into form sets *envelope, if it has one.
func (t *translation) addNested(value *[]byte, form any, envelope *[]byte) {
	if eventstore.Msgpack.Unmarshal(*value, form) == nil {
		t.addEncoded(value, *envelope, func(data []byte) ([]byte, error) { return eventstore.Msgpack.Marshal(data) })
	}
}

// addEarlyAnswers adds the envelopes of the events that the progress of an instance holds.
func (t *translation) addEarlyAnswers(value *[]byte) {
	var progress struct{ Extra map[string]string }
	if !bytes.Contains(*value, []byte(flow.EarlyExtra)) || json.Unmarshal(*value, &progress) != nil {
		return
	}
	for name, text := range progress.Extra {
		var answer struct{ Data []byte }
		if strings.HasPrefix(name, flow.EarlyExtra) && json.Unmarshal([]byte(text), &answer) == nil {
			t.addEncoded(value, answer.Data, func(data []byte) ([]byte, error) { return base64.StdEncoding.AppendEncode(nil, data), nil })
		}
	}
}

// addEncoded replaces the encoded form of an envelope within a value, and leaves all other bytes as they are.
func (t *translation) addEncoded(value *[]byte, envelope []byte, encode func([]byte) ([]byte, error)) {
	if !personal.IsEnvelope(envelope) {
		return
	}
	resealed := envelope
	t.sealed = append(t.sealed, &resealed)
	t.finish = append(t.finish, func() error {
		before, err := encode(envelope)
		if err != nil {
			return err
		}
		after, err := encode(resealed)
		*value = bytes.ReplaceAll(*value, before, after)
		return err
	})
}

// addInput adds a buffered input. One that cannot be read moves as it is, and an operator can skip it there.
func (t *translation) addInput(r row) {
	body := r.bytes("body")
	in, causation, err := flow.DecodeInput(*body)
	if err != nil {
		return
	}
	var result []byte
	if in.Event != nil {
		t.sealed = append(t.sealed, &in.Event.Data)
		t.events = append(t.events, in.Event)
	} else if in.Reply != nil {
		result = []byte(in.Reply.Result)
		t.sealed = append(t.sealed, &result)
	}
	t.finish = append(t.finish, func() (err error) {
		if in.Event != nil {
			r.Columns["input"] = in.Event.Position.Ordinal() // only an early event keeps this number
		} else if in.Reply != nil {
			in.Reply.Result = string(result)
		}
		*body, err = flow.EncodeInput(in, causation)
		return err
	})
}

// markQueuedAgain makes the target's dispatcher read a command's failed attempts, and keeps receivers from dropping the
// command or its reply as a repetition.
func markQueuedAgain(encoded *[]byte) error {
	stored, err := protocol.DecodeHeaders(*encoded)
	if err != nil {
		return err
	}
	headers := map[string]string{}
	maps.Copy(headers, stored)
	headers[commandadmin.HeaderRetried] = uuid.NewString()
	*encoded, err = protocol.EncodeHeaders(headers)
	return err
}

// locate gives events their positions and partitions in this store. One that it lacks gets the position 0.
func (s *Side) locate(ctx context.Context, events []*eventstore.RecordedEvent) error {
	if len(events) == 0 {
		return nil
	}
	streams := make([]string, len(events))
	versions := make([]int64, len(events))
	for i, e := range events {
		streams[i] = e.Stream.String()
		versions[i] = int64(e.Version)
		e.Position = eventstore.Position{}
	}
	var nth, partition int
	var position int64
	rows, _ := pgsql.Maintenance(s.Pool).Query(ctx, s.sql(locateSQL), streams, versions)
	_, err := pgx.ForEachRow(rows, []any{&nth, &position, &partition}, func() error {
		events[nth-1].Position = eventstore.PositionAt(position)
		events[nth-1].Partition = partition
		return nil
	})
	return err
}

var locateSQL = `
SELECT u.nth, e.position, e.partition FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY u(stream, version, nth),
       LATERAL (SELECT e.position, e.partition FROM ` + eventlog.OfStreamSQL("e.version, e.position, e.partition", "u.stream") + ` e
                 WHERE e.version = u.version LIMIT 1) e`

// bytea is a value that PostgreSQL reads from JSON as its type of that name.
type bytea []byte

func (b bytea) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte(`\x`), b), nil }

// bytes decodes a column of type bytea, or returns nil if there is none. The row gets any later change of the value.
func (r row) bytes(column string) *[]byte {
	digits, found := strings.CutPrefix(r.text(column), `\x`)
	value, err := hex.DecodeString(digits)
	if !found || err != nil {
		return nil
	}
	r.Columns[column] = (*bytea)(&value)
	return &value
}
